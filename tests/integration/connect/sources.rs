//! Tests the connector API for a source (a system whose rows become relationships). Rows sent through any node take
//! effect once while the leader is killed, and a connector's API key permits nothing else.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;
use tonic::{Code, Status};

use crate::harness::wire::cluster::ingest_response::Result as Ingested;
use crate::harness::wire::cluster::open_source_response::Result as Opened;
use crate::harness::wire::cluster::row_change::Change;
use crate::harness::wire::cluster::sweep_response::Result as Answered;
use crate::harness::wire::cluster::{
    BeginReconcileRequest, IngestRequest, IngestStored, ListSourcesRequest, OpenSourceRequest, ReconcilePhase,
    RegisterSourceRequest, RowChange, RowGives, RowGone, SourceRelation, SweepRequest, WaitForSourceRequest,
};
use crate::harness::{
    Client, Cluster, SETTLE_LIMIT, Settings, at_least, eventually, fully, reason_of, relationship, run, touch,
};

const LIMIT: Duration = Duration::from_secs(20);
const CHECK: &str = "document:plan#view@user:tom";

fn viewer() -> Vec<SourceRelation> {
    vec![SourceRelation { object_type: "document".into(), relation: "viewer".into() }]
}

/// The row gives these, or is gone.
fn row(key: u64, version: u64, gives: Option<&[&str]>) -> RowChange {
    let change = match gives {
        Some(texts) => Change::Gives(RowGives {
            relationships: texts.iter().map(|text| relationship(text)).collect(),
            ..Default::default()
        }),
        None => Change::Gone(RowGone {}),
    };
    RowChange { table: "shares".into(), key: key.to_string(), version, change: Some(change), ..Default::default() }
}

fn rows(epoch: u64, from: u64, to: u64, changes: Vec<RowChange>) -> IngestRequest {
    let position = |at: u64| at.to_be_bytes().to_vec();
    let source = "crm".to_owned();
    let holder = "one".to_owned();
    let complete_to = to;
    let from = position(from);
    let to = position(to);
    IngestRequest { source, epoch, holder, from, to, changes, complete_to, ..Default::default() }
}

async fn ingest(client: &Client, request: IngestRequest) -> Result<IngestStored, Status> {
    match client.connectors.clone().ingest(request).await?.into_inner().result {
        Some(Ingested::Stored(stored)) => Ok(stored),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_take_effect_once_across_leaders_and_a_connector_key_does_nothing_else() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("keys.toml").display().to_string();
    let create = ["key", "create", "crm", "--scope", "connect", "--source", "crm", "--append-to", &file];
    let made = run(&create, LIMIT).await;
    assert_eq!(made.code, Some(0), "{made:?}");
    assert!(fs::read_to_string(&file).unwrap().contains("sources = [\"crm\"]"));
    let flags = vec!["--key-file".to_owned(), file];
    let mut cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let with_key = |node: usize| Client::with_key(&cluster.nodes[node].client_address, Some(made.out.trim()));
    let connectors = [0, 1, 2].map(with_key);

    let register = |source: &str| RegisterSourceRequest { source: source.into(), relations: viewer() };
    let refused = connectors[0].connectors.clone().register_source(register("crm")).await.expect_err("not for it");
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
    let registered = cluster.client(1).connectors.clone().register_source(register("crm")).await.unwrap().into_inner();
    assert!(registered.created && registered.changed);
    for refused in [
        connectors[0].write([touch("document:plan#owner@user:tom")]).await.map(drop),
        connectors[0].check(CHECK, fully()).await.map(drop),
        connectors[0]
            .connectors
            .clone()
            .ingest(IngestRequest { source: "hr".into(), ..rows(1, 0, 1, vec![]) })
            .await
            .map(drop),
    ] {
        assert_eq!(refused.expect_err("not for it").code(), Code::PermissionDenied);
    }
    let by_hand = cluster.client(0).write([touch("document:plan#viewer@user:eve")]).await.expect_err("it is owned");
    assert!(
        reason_of(&by_hand).as_deref() == Some("RELATION_OWNED") && by_hand.message().contains("crm"),
        "{by_hand:?}"
    );

    let source = "crm".to_owned();
    let holder = "one".to_owned();
    let open =
        OpenSourceRequest { source: source.clone(), holder: holder.clone(), relations: viewer(), ..Default::default() };
    let opened = connectors[2].connectors.clone().open_source(open).await.unwrap().into_inner().result;
    let Some(Opened::Opened(opened)) = opened else { panic!("{opened:?}") };
    assert_eq!(opened.phase(), ReconcilePhase::Due);
    let epoch = opened.epoch;
    let begin = BeginReconcileRequest { source, epoch, holder, position: 0_u64.to_be_bytes().to_vec() };
    connectors[1].connectors.clone().begin_reconcile(begin).await.unwrap();

    // The leader is killed while rows come. What was answered or not is sent again, elsewhere.
    let leader = cluster.leader().await;
    let mut repeated = 0;
    for at in 0..40 {
        let what = ["document:plan#viewer@user:tom", &format!("document:d{at}#viewer@user:tom")].map(ToOwned::to_owned);
        let gives: Vec<&str> = what.iter().map(String::as_str).collect();
        let request = rows(epoch, at, at + 1, vec![row(at, at + 1, Some(&gives))]);
        if at == 20 {
            cluster.nodes[leader].kill();
        }
        let others = cluster.others(&[leader]);
        let one = &connectors[others[usize::from(at % 2 == 0)]];
        let stored = eventually("the rows are stored", SETTLE_LIMIT, async || ingest(one, request.clone()).await).await;
        let again = ingest(&connectors[others[0]], request).await.unwrap();
        assert!(again.repeated && again.zookie == stored.zookie, "{again:?}");
        repeated += u64::from(stored.repeated);
    }
    assert!(repeated <= 1, "{repeated}: only one answer can be lost");
    cluster.nodes[leader].start().await;

    // All but the last row go.
    let mut cursor = Vec::new();
    let gone = (0..39).map(|at| row(at, 100, None)).collect();
    ingest(&connectors[leader], rows(epoch, 40, 41, gone)).await.unwrap();
    loop {
        let sweep = SweepRequest { source: "crm".into(), epoch, holder: "one".into(), cursor, ..Default::default() };
        let answer = connectors[leader].connectors.clone().sweep(sweep).await.unwrap().into_inner().result;
        let Some(Answered::Swept(swept)) = answer else { panic!("{answer:?}") };
        if swept.done {
            break;
        }
        cursor = swept.cursor;
    }
    let wait = WaitForSourceRequest { source: "crm".into(), version: 41, position_only: false };
    let zookie = cluster.client(0).connectors.clone().wait_for_source(wait).await.unwrap().into_inner().zookie;
    let at = crate::harness::wire::authzed::ZedToken { token: zookie };
    let allowed = async |check: &str| cluster.client(leader).check(check, at_least(&at)).await.unwrap().allowed;
    assert!(allowed(CHECK).await, "the last row gives it still");
    assert!(!allowed("document:d38#view@user:tom").await && allowed("document:d39#view@user:tom").await);
    let listed = cluster.client(1).connectors.clone().list_sources(ListSourcesRequest::default()).await.unwrap();
    let listed = listed.into_inner().sources.remove(0);
    assert_eq!(
        (listed.phase(), listed.counts.map(|counts| (counts.applied, counts.tombstones))),
        (ReconcilePhase::None, Some((1, 39)))
    );
    cluster.assert_same_state().await;
}
