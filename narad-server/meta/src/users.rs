//! Operations on users inside a transaction of the embedded metastore.

use redb::{ReadTransaction, ReadableTable};

use crate::{
    MetaError, PasswordHash, User, UserChange,
    failure::Failure,
    record, rewrite,
    tables::{USERS, open_if_there},
    user_record,
    writing::Writing,
};

pub(super) fn create(transaction: &Writing<'_>, user: &User) -> Result<User, Failure> {
    let mut users = transaction.user(&user.name)?;
    if users.get(&*user.name)?.is_some() {
        return Err(Failure::Refused(MetaError::UserExists { name: user.name.as_ref().to_owned() }));
    }
    let user = User { version: transaction.version(), ..user.clone() };
    users.insert(&*user.name, user_record::encode(&user)?.as_slice())?;
    Ok(user)
}

pub(super) fn find(transaction: &ReadTransaction, name: &str) -> Result<Option<User>, Failure> {
    let Some(users) = open_if_there(transaction, USERS)? else { return Ok(None) };
    let stored = users.get(name)?;
    Ok(stored.map(|bytes| user_record::decode(name, bytes.value())).transpose()?)
}

pub(super) fn all(transaction: &ReadTransaction) -> Result<Vec<User>, Failure> {
    let Some(users) = open_if_there(transaction, USERS)? else { return Ok(Vec::new()) };
    users
        .iter()?
        .map(|entry| {
            let (name, bytes) = entry?;
            Ok(user_record::decode(name.value(), bytes.value())?)
        })
        .collect()
}

pub(super) fn update(transaction: &Writing<'_>, name: &str, change: &UserChange) -> Result<User, Failure> {
    let mut users = transaction.user(name)?;
    let mut user = expect(&users, name)?;
    // An earlier attempt may have taken effect, although its last sync failed on a full disk.
    let is_as_expected = |expected: &PasswordHash| {
        user.password == *expected || change.password.as_ref() == Some(&user.password)
    };
    let has_grants = |grants: &Option<Vec<_>>| grants.as_ref() == Some(&user.grants);
    let grants_fit =
        change.if_grants.is_none() || has_grants(&change.if_grants) || has_grants(&change.grants);
    if !(grants_fit && change.if_password.as_ref().is_none_or(is_as_expected)) {
        return Err(Failure::Refused(MetaError::UserChanged { name: name.to_owned() }));
    }
    let had_keys = user.scram.is_some();
    change.apply(&mut user);
    if had_keys && user.scram.is_none() {
        rewrite::request(transaction)?;
    }
    user.version = transaction.version();
    users.insert(name, user_record::encode(&user)?.as_slice())?;
    Ok(user)
}

/// Stores `user`, whose keys for SCRAM have another form now.
pub(super) fn put_with_new_keys(transaction: &Writing<'_>, user: &User) -> Result<(), Failure> {
    let user = User { version: transaction.version(), ..user.clone() };
    transaction.user(&user.name)?.insert(&*user.name, user_record::encode(&user)?.as_slice())?;
    rewrite::request(transaction)
}

/// Deletes the user, and removes it as the owner of its topics.
pub(super) fn delete(transaction: &Writing<'_>, name: &str) -> Result<(), Failure> {
    let mut users = transaction.user(name)?;
    if expect(&users, name)?.scram.is_some() {
        rewrite::request(transaction)?;
    }
    users.remove(name)?;
    let mut topics = transaction.topics()?;
    let mut owned = Vec::new();
    for topic in record::scan(&*topics, None)? {
        let topic = topic?;
        if topic.owner.as_deref() == Some(name) {
            owned.push(topic);
        }
    }
    for mut topic in owned {
        topic.owner = None;
        topics.put(&mut topic)?;
    }
    Ok(())
}

/// Returns the user `name`, or an error if there is none.
pub(super) fn expect(
    users: &impl ReadableTable<&'static str, &'static [u8]>,
    name: &str,
) -> Result<User, Failure> {
    let stored = users.get(name)?.map(|bytes| user_record::decode(name, bytes.value())).transpose()?;
    stored.ok_or_else(|| Failure::Refused(MetaError::NoUser { name: name.to_owned() }))
}
