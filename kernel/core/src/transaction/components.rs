//! Upload, examination, installation and removal of components (rule R31).

use folkmoot_proto::codec::Compact;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::{CHUNK_BYTES_MAX, UPLOAD_CHUNK_BYTES_MIN};
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};
use folkmoot_proto::session::RemoveName;
use folkmoot_proto::{Digest, RequestId, SessionId, Ticket};

pub(crate) use super::component_pool::user_of;
use super::policies::{Memo, memo_of};
use super::tree::check_count;
use super::{KERNEL_MOUNT, TransactionBuilder, component_names, component_pool, installations};
use crate::mutation::{self, Mutation};
use crate::policy::PolicyWorld;
use crate::state::{Upload, View};

/// Time limit for the examination of a component, in milliseconds: ten times what the largest one
/// needs to compile.
const INSTALL_DEADLINE_MS: u64 = 300_000;

/// The field of a description that has the feature level which the component's imports need. The
/// host sets it, unless the first level is enough.
pub const NEEDS_FEATURE_LEVEL: &str = "needs_feature_level";

/// The reason why a component is refused that a server of an earlier release could not run.
const NEEDS_UPGRADE: &str = "its imports need all servers to have run this release together: \
                             upgrade or start those that `folkmoot cluster status` names";

/// Stores the next chunk of an upload, given the component's size and the chunk's offset.
pub(crate) fn take_chunk(
    builder: &mut TransactionBuilder,
    session: SessionId,
    digest: Digest,
    (size, offset): (u32, u32),
    data: Vec<u8>,
) -> Result<Outcome, Refusal> {
    check_count("bytes of a chunk", data.len(), CHUNK_BYTES_MAX)?;
    if builder.view().component(digest).is_some() {
        return Ok(Outcome::ChunkStored);
    }
    let digest = key_of(builder.view(), session, digest);
    let upload = builder.view().upload(digest);
    if let Some(upload) = upload
        && upload.session != session
    {
        return Err(refused("another session is uploading it: try again later"));
    }
    let (received, known_size) = upload.map_or((0, size), |begun| (begun.received, begun.size));
    let end = u32::try_from(data.len())
        .ok()
        .and_then(|len| offset.checked_add(len));
    if size == known_size && end.is_some_and(|end| end <= received) {
        // A client that repeats an upload after an error starts from the beginning. Repeated chunks
        // are not compared, as the digest covers all of them.
        return Ok(Outcome::ChunkStored);
    }
    if size != known_size || upload.is_some_and(|upload| upload.sealed.is_some()) {
        return Err(refused(
            "the upload began with another size, or is being installed",
        ));
    }
    if end.is_none_or(|end| end > size || end == offset) {
        return Err(refused(
            "the chunk is empty, or exceeds the component's size",
        ));
    }
    if offset != received {
        let reason = format!("the chunk begins at byte {offset} instead of byte {received}");
        return Err(Refusal::ComponentRefused { reason });
    }
    if end != Some(size) && data.len() < UPLOAD_CHUNK_BYTES_MIN {
        return Err(refused("the chunk is too small, and not the last one"));
    }
    if received == 0 {
        component_pool::sweep(builder)?;
        component_pool::check_room(builder.view(), session, size)?;
    }
    builder.effect(Effect::PutChunk {
        digest,
        session,
        size,
        offset,
        data,
    })?;
    Ok(Outcome::ChunkStored)
}

/// Returns the key of a session's upload. That is the digest, unless another session has claimed it
/// first: a digest is verified only at the end, so that team could block it for ever (rule R56).
fn key_of(view: &impl View, session: SessionId, digest: Digest) -> Digest {
    let Some(spare) = spare_key(view, session, digest) else {
        return digest;
    };
    let is_claimed = view.upload(digest).is_some_and(|up| up.session != session);
    match is_claimed || view.upload(spare).is_some() {
        true => spare,
        false => digest,
    }
}

/// Returns a key that other clients cannot guess, if the cluster has an access document.
fn spare_key(view: &impl View, session: SessionId, digest: Digest) -> Option<Digest> {
    view.access()?;
    let key = Digest::sha256(&[view.session(session)?.secret.0, digest.0].concat());
    view.component(key).is_none().then_some(key)
}

/// Returns the digest that the session has claimed for a sealed upload.
pub(crate) fn claimed_digest(view: &impl View, key: Digest, ticket: Ticket) -> Digest {
    match memo_of(view, ticket) {
        Some(Memo::Install { digest }) => digest,
        _ => key,
    }
}

/// Seals a complete upload. The request waits for the examination, which also verifies the digest:
/// computing it here would delay all other requests (rule R7).
pub(crate) fn begin_install(
    builder: &mut TransactionBuilder,
    session: SessionId,
    request: RequestId,
    digest: Digest,
    name: String,
) -> Result<Outcome, Refusal> {
    component_names::check(builder.view(), &name)?;
    let key = key_of(builder.view(), session, digest);
    let upload = builder
        .view()
        .upload(key)
        .filter(|up| up.session == session);
    if builder.view().component(digest).is_some() {
        if upload.is_some_and(|upload| upload.sealed.is_none()) {
            builder.effect(Effect::DropUpload { digest: key })?;
        }
        component_names::add(builder, session, digest, name)?;
        return Ok(Outcome::Installed);
    }
    let Some(upload) = upload else {
        return Err(Refusal::UnknownComponent {
            digest: digest.to_string(),
        });
    };
    if upload.sealed.is_some() {
        return Err(refused("it is already being installed"));
    }
    if upload.received != upload.size {
        return Err(refused("its upload is incomplete"));
    }
    let deadline = builder.stamp().log_time.plus_millis(INSTALL_DEADLINE_MS);
    let memo = builder.view().access().map(|_| Memo::Install { digest });
    let memo = memo.map_or_else(Vec::new, |memo| memo.to_compact());
    builder.begin_wait(session, request, KERNEL_MOUNT, Some(deadline), memo)?;
    let ticket = Ticket(builder.stamp().zxid.0);
    builder.effect(Effect::SealUpload {
        digest: key,
        name,
        ticket,
    })?;
    Ok(Outcome::Waiting(ticket))
}

/// Removes the names of a component that a session manages.
pub(crate) fn remove(
    builder: &mut TransactionBuilder,
    session: SessionId,
    digest: Digest,
) -> Result<Outcome, Refusal> {
    let Some(component) = builder.view().component(digest) else {
        return Err(Refusal::UnknownComponent {
            digest: digest.to_string(),
        });
    };
    let names = component_names::foreign(builder.view(), session, component);
    keep_names(builder, session, digest, names)?;
    Ok(Outcome::ComponentRemoved)
}

/// Removes one name of a component.
pub(crate) fn remove_name(
    builder: &mut TransactionBuilder,
    session: SessionId,
    RemoveName { digest, name }: &RemoveName,
) -> Result<Outcome, Refusal> {
    let Some(component) = builder.view().component(*digest) else {
        return Err(Refusal::UnknownComponent {
            digest: digest.to_string(),
        });
    };
    if component.names().all(|known| known != name) {
        return Err(KernelRefusal::UnknownName.into());
    }
    let others = component.names().filter(|other| other != name);
    let others = others.map(str::to_owned).collect();
    keep_names(builder, session, *digest, others)?;
    Ok(Outcome::Invoked(b"{}".to_vec()))
}

/// Leaves a component these names. The last name takes the component with it.
fn keep_names(
    builder: &mut TransactionBuilder,
    session: SessionId,
    digest: Digest,
    names: Vec<String>,
) -> Result<(), Refusal> {
    match names.is_empty() {
        true => component_pool::release(builder, session, digest),
        false => installations::set_names(builder, digest, names),
    }
}

/// Returns the world of an installed policy.
pub(crate) fn world_of_policy(view: &impl View, digest: Digest) -> Result<PolicyWorld, Refusal> {
    let Some(component) = view.component(digest) else {
        return Err(Refusal::UnknownComponent {
            digest: digest.to_string(),
        });
    };
    let world = component
        .world()
        .and_then(|name| PolicyWorld::from_name(&name));
    world.ok_or_else(|| Refusal::WrongWorld {
        digest: digest.to_string(),
        world: "policy".to_owned(),
    })
}

/// Checks that a component is installed and is a policy of this world.
pub(crate) fn check_policy(
    builder: &TransactionBuilder,
    digest: Digest,
    world: PolicyWorld,
) -> Result<(), Refusal> {
    let is_of = world_of_policy(builder.view(), digest);
    if matches!(is_of, Err(Refusal::UnknownComponent { .. })) || is_of == Ok(world) {
        return is_of.map(|_| ());
    }
    Err(Refusal::WrongWorld {
        digest: digest.to_string(),
        world: world.name().to_owned(),
    })
}

fn refused(reason: &str) -> Refusal {
    Refusal::ComponentRefused {
        reason: reason.to_owned(),
    }
}

/// Installs an examined upload, or refuses it, and completes the request that waits for it. The
/// ticket identifies the upload: a later one with the same digest can have other bytes.
pub(crate) fn finish_install(
    builder: &mut TransactionBuilder,
    (digest, ticket): (Digest, Ticket),
    result: Result<String, String>,
) -> Result<(), Refusal> {
    let mut uploads = builder.view().uploads().into_iter();
    let examined = uploads.find_map(|(key, upload)| {
        let sealed = upload.sealed.as_ref().filter(|it| it.ticket == ticket)?;
        Some((key, upload.clone(), sealed.name.clone()))
    });
    let Some((key, Upload { session, size, .. }, name)) = examined else {
        return Ok(());
    };
    let result = match result {
        Err(_) if mutation::is_on(Mutation::InstallRefused) => Ok(String::new()),
        Ok(description) if needed_level(&description) > builder.view().feature_level().into() => {
            Err(NEEDS_UPGRADE.to_owned())
        }
        result => result,
    };
    let reply = match result {
        Ok(_) if builder.view().component(digest).is_some() => {
            builder.effect(Effect::DropUpload { digest: key })?;
            component_names::add(builder, session, digest, name).map(|()| Outcome::Installed)
        }
        Ok(description) => {
            component_names::check_node(builder.view(), (&name, &[]), size, &description)?;
            if key != digest {
                take_over(builder, key, digest)?;
            }
            builder.effect(Effect::PutComponent {
                digest,
                description,
            })?;
            Ok(Outcome::Installed)
        }
        Err(reason) => {
            builder.effect(Effect::DropUpload { digest: key })?;
            Err(Refusal::ComponentRefused { reason })
        }
    };
    match builder.view().wait(ticket).cloned() {
        Some(wait) => builder.complete(&wait, reply),
        None => Ok(()),
    }
}

pub(crate) fn needed_level(description: &str) -> u64 {
    let fields: serde_json::Value = serde_json::from_str(description).unwrap_or_default();
    let level = fields.get(NEEDS_FEATURE_LEVEL);
    level.and_then(serde_json::Value::as_u64).unwrap_or(0)
}

/// Moves a verified upload to its digest. The upload that was there continues under its spare key.
fn take_over(builder: &mut TransactionBuilder, from: Digest, to: Digest) -> Result<(), Refusal> {
    let view = builder.view();
    if let Some(other) = view.upload(to) {
        let spare = spare_key(view, other.session, to);
        builder.effect(match spare.filter(|spare| view.upload(*spare).is_none()) {
            Some(spare) => Effect::MoveUpload {
                from: to,
                to: spare,
            },
            None => Effect::DropUpload { digest: to },
        })?;
    }
    builder.effect(Effect::MoveUpload { from, to })
}
