//! Makes front ends from their sections of the configuration.

use narad_broker::front_end::{Section, SectionError};
use serde_json::Value;

use super::{ServeError, front_ends::AnyFrontEnd};
use crate::config::{AnySection, Config};

type Make = fn(Option<&Value>) -> Result<Option<AnyFrontEnd>, SectionError>;

/// The front ends that the configuration can turn on.
#[derive(Debug)]
pub(crate) struct Sections(Vec<(AnySection, Make)>);

impl Sections {
    /// Returns those of the standard broker.
    pub(super) fn stock() -> Self {
        let sections = Self(Vec::new());
        #[cfg(feature = "sqs")]
        let sections = sections.with::<narad_sqs::Settings>();
        #[cfg(feature = "kafka")]
        let sections = sections.with::<narad_kafka::Settings>();
        sections
    }

    /// Adds a section, in the place of one with the same name.
    pub(super) fn with<S: Section>(mut self) -> Self {
        self.0.retain(|(section, _)| section.name != S::NAME);
        self.0.push((AnySection::of::<S>(), make::<S>));
        self
    }

    pub(crate) fn all(&self) -> Vec<AnySection> {
        self.0.iter().map(|(section, _)| *section).collect()
    }

    /// Makes the front ends that `config` turns on.
    pub(super) fn front_ends(&self, config: &Config) -> Result<Vec<AnyFrontEnd>, ServeError> {
        let made = self.0.iter().map(|(section, make)| make(section.settings_in(config).as_ref()));
        made.filter_map(Result::transpose).collect::<Result<_, _>>().map_err(ServeError::Section)
    }

    /// Returns why a front end cannot be made.
    pub(crate) fn check(&self, config: &Config) -> Option<ServeError> {
        let check = |all: Vec<AnyFrontEnd>| all.iter().try_for_each(|one| one.check_protection(config));
        self.front_ends(config).and_then(check).err()
    }
}

fn make<S: Section>(settings: Option<&Value>) -> Result<Option<AnyFrontEnd>, SectionError> {
    let settings = match settings {
        Some(settings) => S::deserialize(settings).map_err(|error| format!("{}: {error}", S::NAME))?,
        None => S::default(),
    };
    Ok(settings.front_end()?.map(AnyFrontEnd::new))
}
