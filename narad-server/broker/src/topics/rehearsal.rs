//! Checks changes of topics without storing them, and notes their results in a [`Planned`]. So a series of changes can be
//! refused before the first one is made. The checks are those of the changes themselves.

use std::{cmp::Ordering, sync::Arc};

use narad_meta::{
    ChildLink, GivenSettings, ParentLink, SchemaChange, TableChange, Topic, TopicSettings, check_link,
    check_retention,
};
use narad_security::Caller;

use super::{
    ChildOf, NewTopic, Planned, TopicEdit, Topics, compaction::check_parent_of, links::check_delay,
    table::sets_policy,
};
use crate::BrokerError;

impl Topics {
    /// Returns the settings that `topic` would have with `given`, in the form in which it stores them.
    pub(crate) async fn settings_with(
        &self,
        caller: &Caller,
        topic: &Topic,
        given: GivenSettings,
    ) -> Result<TopicSettings, BrokerError> {
        // A topic from before the bucket has no durability, and counts as shared.
        let durability =
            self.checked_durability(Some(topic), given.durability)?.filter(|_| topic.settings.is_local());
        let mut settings = topic.settings.clone();
        settings.set(self.checked(caller, GivenSettings { durability, ..given }, &topic.settings).await?);
        Ok(settings)
    }

    /// Compares `text` with the schema that `topic` will have: it is an earlier version, the same, or the next one.
    pub(crate) async fn compare_schema(
        &self,
        topic: &Topic,
        text: &str,
        planned: &Planned,
    ) -> Result<Ordering, BrokerError> {
        let current = match planned.schemas.get(&topic.name) {
            Some(inherited) => Some(Arc::clone(inherited)),
            None => self.schemas.current(topic).await?,
        };
        self.schemas.compare(topic, text, current.as_deref()).await
    }

    /// Gives a new version of the schema of `parent` to the children that have its current one, as the metastore does.
    async fn pass_schema_on(
        &self,
        parent: &Topic,
        schema: &SchemaChange,
        planned: &mut Planned,
    ) -> Result<(), BrokerError> {
        let current = self.schemas.current(parent).await?;
        for link in &parent.children {
            let mut child = Topic::clone(&*self.after(planned, &link.name).await?);
            if child.schema_version == schema.after && self.schemas.current(&child).await? == current {
                child.schema_version = schema.after.saturating_add(1);
                planned.schemas.insert(Arc::clone(&child.name), Arc::clone(&schema.text));
                planned.put(child);
            }
        }
        Ok(())
    }

    /// Rehearses [`create`](Self::create).
    pub(crate) async fn rehearse_create(
        &self,
        caller: &Caller,
        new: &NewTopic,
        planned: &mut Planned,
    ) -> Result<(), BrokerError> {
        self.schemas.parse(new.schema.as_deref()).await?;
        let topic = self.checked_new(caller, new, planned).await?;
        // Another node may just have created the topic itself.
        if let Some(existing) =
            self.shards.summary(|all| all.name_like(&new.name)).await?.filter(|name| *name != topic.name)
        {
            return Err(BrokerError::TopicExistsInOtherCase { existing });
        }
        planned.created = planned.created.saturating_add(1);
        match &new.parent {
            Some(of) => self.rehearse_attach(caller, of, &topic, planned).await?,
            None => planned.put(topic),
        }
        Ok(())
    }

    /// Rehearses [`update_table`](Self::update_table), or without a change of the table [`update`](Self::update).
    pub(crate) async fn rehearse_update(
        &self,
        caller: &Caller,
        (topic, edit): (&Topic, &TopicEdit),
        table: &TableChange,
        planned: &mut Planned,
    ) -> Result<(), BrokerError> {
        let mut changed = topic.clone();
        if !table.is_empty() {
            self.check_table_change(caller, topic, table, edit).await?;
            changed.table = table.applied_to(&topic.table)?;
        }
        if sets_policy(table) {
            self.check_compaction_routes(caller, &changed, planned).await?;
        }
        let mut edit = edit.clone();
        edit.settings = self.settings_for(topic, &changed.table, edit.settings);
        if edit != TopicEdit::default() {
            let change = self.change_of(caller, topic, &edit, planned).await?;
            if let Some(schema) = &change.schema {
                changed.schema_version = schema.after.saturating_add(1);
                self.pass_schema_on(topic, schema, planned).await?;
            }
            changed.settings.set(change.settings);
            check_retention(&changed).map_err(BrokerError::Link)?;
        }
        planned.put(changed);
        Ok(())
    }

    /// Rehearses [`attach`](Self::attach).
    pub(crate) async fn rehearse_attach(
        &self,
        caller: &Caller,
        of: &ChildOf,
        child: &Topic,
        planned: &mut Planned,
    ) -> Result<(), BrokerError> {
        let delay_ms = of.delay_ms;
        let mut parent = of.parent.clone();
        let mut child = child.clone();
        check_delay("fanout_delay_ms", delay_ms)?;
        check_link(&parent, &child, delay_ms).map_err(BrokerError::Link)?;
        self.check_child_of_dead_letters(caller, &parent.name, &child.name, delay_ms, planned).await?;
        check_parent_of(&child, &parent)?;
        self.check_encrypted_copy(caller, "parent", &parent, &child).await?;
        parent.children.push(ChildLink { name: Arc::clone(&child.name), id: child.id, epoch: 0, delay_ms });
        child.parent = Some(ParentLink {
            name: Arc::clone(&parent.name),
            id: parent.id,
            epoch: 0,
            delay_ms,
            offsets: Arc::default(),
        });
        planned.put(parent);
        planned.put(child);
        Ok(())
    }
}
