//! `quorate watch`: prints changes as they happen, from any node that answers, without gaps.
//!
//! Every message names the state up to which all changes were sent. An interrupted watch continues after that state, at
//! the next node that answers. A new watch can continue from it too, if it is given on the command line.

mod print;

use std::time::Duration;

use futures::StreamExt as _;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT, WatchEvent, WatchOptions};
use quorate_cli_common::consistency::parse_zookie;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::note;
use quorate_cli_common::past::{PastArgs, parse_past_time};
use quorate_cli_common::wait_notes::WaitNotes;
use quorate_core::model::TimestampMs;
use quorate_wire::authzed::v1::{ReflectSchemaRequest, WatchKind, WatchRequest, ZedToken};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::GetFloorsRequest;

use self::print::Printer;
use crate::relationship::FilterArgs;

const EXAMPLES: &str = "\
Examples:
  quorate watch
  quorate watch --resource-type document --relation viewer
  quorate watch --at 2026-12-01T00:00:00Z
  quorate watch --json --zookie $ZOOKIE | tee -a changes.jsonl

Prints one change per line. With --json, prints one transaction per line, with the zookie from which the next watch can \
continue. Without --zookie, the watch begins now. If a node fails, the watch continues at another one without missing \
changes. Ctrl-C stops it and prints the zookie from which to continue.

If a node fails before the end of --existing, the command fails: discard what it has printed, and run it again.

Written relationships are shown as touches, whether or not they existed.";

/// The pause before a cluster without a quorum is asked again for its newest state.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The arguments of `quorate watch`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct WatchArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Begin after the state of this zookie, from a write, a list or an earlier watch
    #[arg(long, value_name = "ZOOKIE", value_parser = parse_zookie, conflicts_with = "existing")]
    zookie: Option<String>,
    /// Begin after the state at this time: 2026-12-01T10:00:00Z, or 30m, 2h, 7d ago
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, conflicts_with_all = ["zookie", "existing"])]
    at: Option<TimestampMs>,
    /// First show all existing relationships, and a zookie where they end
    #[arg(long)]
    existing: bool,
    /// Show the time, the key and the reason behind each change; --at and --json always do
    #[arg(long)]
    records: bool,
    /// Also report schema changes
    #[arg(long)]
    schema: bool,
    /// Also report progress while other data changes, at most once per second
    #[arg(long)]
    checkpoints: bool,
}

pub(super) async fn run(mut args: WatchArgs) -> Result<Exit, Failure> {
    args.filter.spell(&args.connection).await?;
    let mut watch = Watch {
        after: match (&args.zookie, args.at) {
            (Some(zookie), _) => zookie.clone(),
            (None, Some(time)) => zookie_at(&args.connection, time).await?,
            (None, None) if args.existing => String::new(),
            (None, None) => newest_zookie(&args.connection.open(DEFAULT_TIMEOUT)?).await?,
        },
        printer: Printer::new(args.connection.json, args.checkpoints, args.records || args.at.is_some()),
        cluster: args.connection.with_metadata(metadata::WATCH_RECORDS, "true").open_streams()?,
        args,
    };
    let began = watch.after.clone();
    // Not before: nothing would react to a request to stop while the first node is asked.
    let mut interrupt = Interrupt::listen()?;
    let ended = tokio::select! {
        ended = watch.follow() => ended,
        () = interrupt.asked() => Ok(()),
    };
    if !watch.after.is_empty() && (ended.is_ok() || watch.after != began) {
        note(format_args!("to continue from here: --zookie {}", watch.after));
    }
    ended.map(|()| Exit::Done)
}

/// Returns the newest state, so that even a watch that is interrupted before its first message misses no changes.
async fn newest_zookie(cluster: &Connection) -> Result<String, Failure> {
    let mut notes = WaitNotes::default();
    loop {
        match cluster.read(async |node| node.consistency().get_floors(GetFloorsRequest {}).await).await {
            Ok(floors) => return Ok(floors.read_at.unwrap_or_default().token),
            Err(error) if error.is_of_unavailable_node() => notes.note(error.to_string()),
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns the state at `time`.
async fn zookie_at(connection: &ConnectionArgs, time: TimestampMs) -> Result<String, Failure> {
    let cluster = PastArgs::at(time).ask(connection, None).await?.open(DEFAULT_TIMEOUT)?;
    let schema = cluster.read(async |node| node.schema().reflect_schema(ReflectSchemaRequest::default()).await).await?;
    Ok(schema.read_at.unwrap_or_default().token)
}

struct Watch {
    args: WatchArgs,
    cluster: Connection,
    /// Everything up to this state was printed; empty before the first message of a watch that begins with the existing
    /// relationships.
    after: String,
    printer: Printer,
}

impl Watch {
    /// Watches until nobody reads the output any more, or a permanent error occurs.
    async fn follow(&mut self) -> Result<(), Failure> {
        let mut events = self.cluster.watch(WatchOptions::new(self.request()));
        let mut was_opened = false;
        // `None` unless the watch was interrupted after its last message.
        let mut notes = None::<WaitNotes>;
        while let Some(event) = events.next().await {
            match event {
                WatchEvent::Opened => was_opened = true,
                WatchEvent::Message(message) => {
                    notes = None;
                    let through = message.changes_through.clone().unwrap_or_default().token;
                    if self.printer.show(message, self.after.is_empty())?.is_abandoned() {
                        break;
                    }
                    if !through.is_empty() {
                        self.after = through;
                    }
                }
                // An error in the first attempt is probably caused by the command line. A node without a quorum
                // does not begin the stream, which looks like a proxy without a node.
                WatchEvent::Interrupted(error)
                    if !was_opened && !error.is_of_unavailable_node() && !error.is_bad_gateway() =>
                {
                    return Err(error.into());
                }
                WatchEvent::Interrupted(error) => match &mut notes {
                    Some(notes) => notes.note(error.to_string()),
                    None => {
                        note(format_args!(
                            "the watch was interrupted and continues: {}",
                            Failure::from(error).message()
                        ));
                        notes = Some(WaitNotes::default());
                    }
                },
                WatchEvent::Failed(error) => return Err(CallError::from(error).into()),
            }
        }
        Ok(())
    }

    fn request(&self) -> WatchRequest {
        let mut kinds = vec![WatchKind::IncludeRelationshipUpdates.into(), WatchKind::IncludeCheckpoints.into()];
        if self.args.schema {
            kinds.push(WatchKind::IncludeSchemaUpdates.into());
        }
        WatchRequest {
            optional_object_types: Vec::new(),
            optional_start_cursor: (!self.after.is_empty()).then(|| ZedToken { token: self.after.clone() }),
            optional_relationship_filters: self.args.filter.to_wire().into_iter().collect(),
            optional_update_kinds: kinds,
        }
    }
}
