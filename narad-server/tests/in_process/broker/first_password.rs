//! The generated password of the first user on a disk that loses power.

use std::{path::PathBuf, sync::Arc};

use narad_core::{
    internal::testkit::{Failure, Fault},
    testkit::SimDisk,
    units::secret::Secret,
};
use narad_server::{
    broker::Broker,
    config::{Overrides, load},
};

use crate::broker::simulated::open_broker;

async fn open(disk: &SimDisk) -> Broker {
    let overrides = Overrides { data_dir: Some(PathBuf::from("/data")), ..Overrides::default() };
    let config = load(&overrides, []).unwrap().0;
    open_broker(Arc::new(disk.process()), &config).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_loss_while_the_first_user_is_made_never_loses_the_password() {
    let disk = SimDisk::new(1);
    for calls in 1.. {
        let disk = disk.fork();
        let broker = open(&disk).await;
        let loss = disk.inject(Fault::fail_all(Failure::Io).at(calls).onwards());
        let is_made = broker.seed_root(None).await.is_ok();
        let has_failed = disk.fired(loss) > 0;
        disk.clear_faults();
        disk.power_loss();

        let broker = open(&disk).await;
        broker.seed_root(None).await.unwrap();

        let file = broker.password_file().await.expect("the file is there");
        let text = String::from_utf8(disk.contents(file).unwrap()).unwrap();
        let password = Secret::from(text.strip_suffix('\n').expect("the file is complete"));
        let user = broker.authenticate("admin", &password).await.unwrap();
        assert!(user.is_some(), "after a power loss at call {calls}: {text:?}");
        if is_made && !has_failed {
            return;
        }
    }
}
