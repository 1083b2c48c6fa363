//! Tells buckets apart. One URL can name a bucket in each of several stores, so the bucket and etcd also keep a random id.

use std::time::Duration;

use object_store::{ObjectStoreExt, PutMode};
use tokio::time::{Instant, sleep, timeout};

use crate::{Error, Services, shared::Shared};

/// The object with the id. It never changes, and no backup has it.
const NAME: &str = "cluster-id";
/// How long the bucket may take before it is asked again.
const ATTEMPT: Duration = Duration::from_secs(10);

/// Finds the id of this node's bucket, and fails if etcd has another. Waits for as long as the bucket is away.
pub(crate) async fn check(shared: &Shared, on_wait: &mut impl FnMut(String)) -> Result<(), Error> {
    let (state, mut said) = (shared.state.borrow().clone(), Instant::now());
    loop {
        let why = match timeout(ATTEMPT, find(&shared.services, state.bucket_id.is_none())).await {
            Ok(Ok(id)) => {
                shared.bucket_id.get_or_init(|| id);
                return shared.check_bucket(&state);
            }
            Ok(Err(object_store::Error::NotFound { .. })) if state.bucket_id.is_some() => {
                return Err(Error::OtherStore { url: shared.options.bucket_url.clone() });
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
        if said.elapsed() >= ATTEMPT {
            said = Instant::now();
            on_wait(format!("bucket: {why}"));
        }
        sleep(shared.lease.beat() / 2).await;
    }
}

async fn find(Services { store, prefix, .. }: &Services, may_create: bool) -> object_store::Result<String> {
    let path = prefix.clone().join(NAME);
    if may_create {
        let id = format!("{:032x}", rand::random::<u128>());
        match store.put_opts(&path, id.clone().into(), PutMode::Create.into()).await {
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {}
            created => return created.map(|_| id),
        }
    }
    Ok(String::from_utf8_lossy(&store.get(&path).await?.bytes().await?).into_owned())
}
