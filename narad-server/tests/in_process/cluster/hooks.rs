//! The hooks of a custom broker run at the node that takes a request.

use narad_core::plugin::PluginError;
use narad_server::broker::{
    Action, BrokerError, Consume, Grant, Headers, Message, NewTopic, PartitionId,
    hooks::{Authenticate, Credentials, ExternalUser, Incoming, MessageCheck, Verdict},
    internal::{set_authenticator, set_message_check},
};

use crate::{
    cluster::support::{NODES, calm, start},
    sim_cluster::{PATIENCE, simulate},
};

/// Lets everybody in, and adds a header with the name of its node.
struct OfNode(&'static str);

impl Authenticate for OfNode {
    async fn authenticate(&self, _: Credentials<'_>) -> Result<Option<ExternalUser>, PluginError> {
        let grants =
            [Action::Create, Action::Produce].map(|action| Grant { action, patterns: vec!["t*".into()] });
        let mut user = ExternalUser::new(self.0, grants.into());
        user.max_topics = 1;
        Ok(Some(user))
    }
}

impl MessageCheck for OfNode {
    fn check(&self, _: &Incoming<'_>) -> Verdict {
        Verdict::AddHeaders(Headers::new([(self.0, None)]).unwrap())
    }
}

#[test]
fn the_leader_takes_the_rights_and_the_owner_the_verdict_of_the_first_node() {
    simulate(async {
        let cluster = start(calm()).await;
        for name in NODES {
            set_authenticator(&cluster.nodes[name].broker, OfNode(name));
            set_message_check(&cluster.nodes[name].broker, OfNode(name));
        }
        let named = |name: &str| NewTopic { name: name.to_owned(), ..NewTopic::default() };

        for node in NODES {
            let (broker, name) = (&cluster.nodes[node].broker, format!("t-{node}"));
            let session = broker.session(broker.authenticate_token(&"any".into()).await.unwrap().unwrap());
            assert!(matches!(session.create_topic(named("u")).await, Err(BrokerError::Forbidden(_))));
            let topic = session.create_topic(named(&name)).await.unwrap();
            assert!(matches!(session.create_topic(named("t")).await, Err(BrokerError::Quota(_))));
            assert_eq!(topic.owner.as_deref(), Some(&*format!("external:{node}")));

            for sender in NODES {
                let (root, message) =
                    (cluster.session(sender), Message { payload: "m".into(), ..Message::default() });
                root.producer(&name).unwrap().append(PartitionId(0), vec![message]).await.unwrap();
                let got = root
                    .consumer(&name)
                    .unwrap()
                    .consume(Consume { wait: PATIENCE, ..Consume::default() })
                    .await
                    .unwrap();
                assert_eq!(got[0].record.headers, Headers::new([(sender, None)]).unwrap());
            }
            session.delete_topic(&topic).await.unwrap();
        }
    });
}
