//! Publishes the instances of a gRPC client. Each registration replaces all of the connection's
//! instances of that service.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::gateway::{Grant, Refusal, RefusalKind, check_name};
use rollcall_core::limits;
use rollcall_core::model::names::RegisterId;
use rollcall_core::protocol::nacos::{Instance, register_id, repeated_register_id};
use rollcall_io::executor::rt;

use crate::gateway::GatewayConnection;
use crate::gateway::requests::{RegistrationError, accepted};

use super::Nacos;

/// Upper bound for an encoded instance. With the names around it, it must fit in one journal record
/// and in one frame between nodes.
const INSTANCE_BYTES_MAX: usize = limits::JOURNAL_RECORD_BYTES_MAX - limits::FRAME_BYTES_MAX;
/// Holds most encoded instances without growing.
const INSTANCE_CAPACITY: usize = 128;

impl Nacos {
    /// Replaces the connection's instances of the grant's service.
    pub(super) async fn publish(
        self: &Rc<Self>,
        connection: &Rc<GatewayConnection>,
        grant: Grant,
        instances: Vec<Instance>,
    ) -> Result<(), Refusal> {
        let texts = encode_batch(&instances)?;
        let count = texts.len();
        // The concurrent calls of a connection are limited, and so are their single instances.
        if count <= 1 {
            return Ok(self.replace_instances(connection, grant, texts).await?);
        }
        if self.batched_instances.get() + count > limits::NACOS_BATCHED_INSTANCES_MAX {
            let message = "too many instances of batches are in progress; retry";
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        self.batched_instances.update(|batched| batched + count);
        let replaced = self.replace_instances(connection, grant, texts);
        let (nacos, (sender, receiver)) = (Rc::clone(self), oneshot::channel());
        // The instances count until the session has answered, even if the client cancels its call.
        rt::spawn(async move {
            let _ = sender.send(replaced.await);
            nacos.batched_instances.update(|batched| batched - count);
        });
        Ok(receiver.await.unwrap_or(Err(RegistrationError::Closed))?)
    }

    /// Queues the requests at once. New instances are published before old ones are removed, so
    /// subscribers never see a shorter list in between. The result is the first failure.
    fn replace_instances(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: Grant,
        texts: BTreeMap<RegisterId, String>,
    ) -> impl Future<Output = Result<(), RegistrationError>> + use<> {
        let (gateway, connection) = (Rc::clone(&self.gateway), Rc::clone(connection));
        let published = texts.iter();
        let published = published.map(|(id, text)| gateway.publish(&connection, &grant, id, text));
        let published: Vec<_> = published.collect();
        let removed = gateway.unpublish_others(&connection, &grant, |id| texts.contains_key(id));
        async move {
            let mut result = Ok(());
            for ((id, text), response) in texts.iter().zip(published) {
                let confirmed = gateway.confirm_publish(&connection, &grant, id, text, response);
                result = result.and(confirmed.await);
            }
            for response in removed {
                result = result.and(accepted(response).await);
            }
            result
        }
    }
}

/// The published text of each distinct instance, by its registration id.
fn encode_batch(instances: &[Instance]) -> Result<BTreeMap<RegisterId, String>, Refusal> {
    if let [instance] = instances {
        let (mut texts, text) = (BTreeMap::new(), encode_instance(instance)?);
        texts.insert(register_id(instance), text);
        return Ok(texts);
    }
    let mut by_address = BTreeMap::<_, BTreeSet<_>>::new();
    let mut texts = BTreeMap::new();
    for instance in instances {
        let text = encode_instance(instance)?;
        let address = (&instance.ip, instance.port, &instance.cluster);
        let earlier = by_address.entry(address).or_default();
        if earlier.insert(text.clone()) {
            texts.insert(repeated_register_id(instance, earlier.len() - 1), text);
        }
    }
    Ok(texts)
}

/// The published text of an instance. The size of a request does not bound it, because escaping
/// triples metadata.
fn encode_instance(instance: &Instance) -> Result<String, Refusal> {
    check_name("ip", &instance.ip)?;
    check_name("clusterName", &instance.cluster)?;
    let mut text = String::with_capacity(INSTANCE_CAPACITY);
    // Writing to a string cannot fail.
    let _ = write!(text, "{instance}");
    if text.len() > INSTANCE_BYTES_MAX {
        let message = format!(
            "instance takes {} bytes when encoded: limit is {INSTANCE_BYTES_MAX}; reduce its metadata",
            text.len()
        );
        return Err(Refusal::new(RefusalKind::TooLarge, message));
    }
    Ok(text)
}
