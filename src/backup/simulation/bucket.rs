//! The simulated bucket of the backup simulation: objects in memory, and connections that fail, hang and lose
//! responses.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Dice;
use crate::{Address, Archive};

/// How long the client library waits for an answer.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);

/// The faults that affect all connections.
#[derive(Debug, Default)]
pub(super) struct Weather {
    pub(super) failing_percent: u64,
    pub(super) refuses_manifests: bool,
    pub(super) refuses_overwrites: bool,
    pub(super) keeps_versions: bool,
}

/// The content just before and just after a process removed objects.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) at: Instant,
    pub(super) before: InMemory,
    pub(super) after: InMemory,
}

#[derive(Debug)]
pub(super) struct Bucket {
    pub(super) objects: InMemory,
    pub(super) dice: Dice,
    pub(super) weather: Mutex<Weather>,
    /// The paths in order of their uploads.
    pub(super) uploads: Mutex<Vec<Path>>,
    pub(super) removals: Mutex<Vec<Removal>>,
    /// The prefixes that were listed, and the paths that were read.
    pub(super) lists: Mutex<Vec<String>>,
    pub(super) reads: Mutex<Vec<String>>,
    /// What the processes have told the operator.
    pub(super) notes: Mutex<Vec<String>>,
}

/// The faults that affect one connection.
#[derive(Debug, Default)]
pub(super) struct Line {
    pub(super) is_cut: bool,
    /// The full backup that its process began last, and may take back.
    pub(super) writing: String,
}

#[derive(Debug, Clone)]
pub(super) struct Connection {
    pub(super) bucket: Arc<Bucket>,
    pub(super) line: Arc<Mutex<Line>>,
}

pub(super) fn archive(store: impl ObjectStore) -> Archive {
    Archive::new(Arc::new(store), Address::parse("az://simulated@account/backups".as_ref()).unwrap())
}

fn failure() -> Error {
    Error::Generic { store: "simulated", source: "the request has failed".into() }
}

impl Connection {
    async fn request<T>(&self, perform: impl Future<Output = Result<T>>) -> Result<T> {
        let dice = &self.bucket.dice;
        sleep(Duration::from_millis(5 + dice.below(60))).await;
        let is_cut = self.line.lock().is_cut;
        if !is_cut && dice.below(100) >= self.bucket.weather.lock().failing_percent {
            return perform.await;
        }
        if !is_cut && dice.below(2) == 0 {
            let _ = perform.await;
        }
        if dice.below(2) == 0 {
            sleep(CLIENT_TIMEOUT).await;
        }
        Err(failure())
    }

    async fn remove(&self, paths: Vec<Path>) -> Result<Vec<Result<Path>>> {
        let Bucket { objects, removals, .. } = &*self.bucket;
        let writing = self.line.lock().writing.clone();
        let is_retention =
            paths.first().is_some_and(|path| path.parts().next().is_some_and(|it| it.as_ref() != writing));
        let before = objects.fork();
        for path in &paths {
            objects.delete(path).await?;
        }
        removals.lock().extend(is_retention.then(|| Removal { at: Instant::now(), before, after: objects.fork() }));
        Ok(paths.into_iter().map(Ok).collect())
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Connection {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let put = async {
            let Weather { refuses_overwrites, keeps_versions, .. } = *self.bucket.weather.lock();
            if refuses_overwrites && self.bucket.objects.head(path).await.is_ok() {
                return Err(Error::PermissionDenied { path: path.to_string(), source: "the object is locked".into() });
            }
            self.bucket.uploads.lock().push(path.clone());
            let upload = self.bucket.objects.put_opts(path, payload, options).await?;
            Ok(PutResult { version: keeps_versions.then(|| "1".to_owned()), ..upload })
        };
        self.request(put).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.request(self.bucket.objects.put_multipart_opts(path, options)).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.bucket.reads.lock().push(path.to_string());
        if self.bucket.weather.lock().refuses_manifests && path.filename() == Some("manifest") {
            return Err(failure());
        }
        self.request(self.bucket.objects.get_opts(path, options)).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let own = self.clone();
        let removal = async move { own.request(own.remove(paths.try_collect().await?)).await.map(stream::iter) };
        stream::once(removal).try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.bucket.lists.lock().extend(prefix.map(Path::to_string));
        let (own, prefix) = (self.clone(), prefix.cloned());
        let list = async move { own.request(async { Ok(own.bucket.objects.list(prefix.as_ref())) }).await };
        stream::once(list).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request(self.bucket.objects.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("no object of a backup is copied or renamed")
    }
}
