//! `muster recover`: imports another platform's snapshot into a platform without services, and records drills.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_core::review::{image_review, platform_export};
use muster_core::spec::spec_file::Options;
use muster_core::spec::validate;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_core::state::format::FORMAT_6;
use muster_core::state::platform_backup::{Import, PlatformBackupChange, SecretDetails};
use muster_model::backup::{ExportedSecret, ImportStep, ImportView, RecoveryDrill, RecoveryOrigin};
use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, deployed_app};
use muster_model::time::Millis;
use muster_proto::control as pb;
use muster_runtime::secret::Secret;
use muster_runtime::simulated;
use muster_spec::{Parsed, Places};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::{Response, Status};

use super::{Controls, limited, pins, view};
use crate::leader::image_queries::survey;
use crate::rpc::errors;
use crate::shared::sessions::json;

const SURVEY: Duration = Duration::from_secs(3);
/// Longest name of a secret, and longest id of a platform or a snapshot, in bytes.
const NAME_LEN_MAX: usize = 512;
const ANCESTORS_MAX: usize = 1_000;

impl Controls {
    pub(super) async fn import(
        &self,
        actor: String,
        request: pb::ImportPlatformRequest,
    ) -> Result<Response<pb::View>, Status> {
        let step: ImportStep =
            serde_json::from_slice(&request.step).map_err(|error| malformed("step", &error))?;
        let state = self.read().await?;
        if step == ImportStep::Status || Self::stored_reply(&state, request.caller.as_ref()).is_some() {
            let images = state.services.values().filter_map(|service| service.spec.image());
            let deployed = images.filter(|image| deployed_app(image).is_some()).map(str::to_owned).collect();
            return Ok(view(&ImportView {
                absent: self.absent(&state, deployed).await?,
                ..progress(&state)
            }));
        }
        if !state.services.is_empty() {
            let text = "the platform has services; a snapshot can be imported only into an empty platform";
            return Err(errors::refused_as("platform-import-not-empty", text.to_owned()));
        }
        if !state.pins_images() {
            return Err(Status::unavailable("a recovery needs a host, and Muster 0.2.0 or later everywhere"));
        }
        match step {
            ImportStep::Status => {}
            ImportStep::Check { spec, pushed } => return Ok(view(&self.check_import(*spec, pushed).await?)),
            ImportStep::Store { origin, secrets, backups } => {
                let change = PlatformBackupChange::Import(self.seal_import(origin, secrets, backups)?);
                self.propose(actor, request.caller, CommandKind::PlatformBackup(Box::new(change))).await?;
            }
            ImportStep::Apply { spec, yaml, pins, hold } => {
                limited(&yaml)?;
                let pins = pins::read_pins(&state, &json(&pins))?;
                let (spec, checked) = self.plan_import(*spec).await?;
                if !checked.refusals.is_empty() {
                    return Ok(view(&checked));
                }
                if !state.is_importing() || !hold.iter().all(|name| spec.services.contains_key(name)) {
                    let text = "step: store the secrets first, and hold only services of the spec";
                    return Err(Status::invalid_argument(text));
                }
                let services = hold.into_iter().collect();
                self.propose(actor.clone(), None, CommandKind::HoldForRestore { services }).await?;
                let apply =
                    pb::SpecRequest { caller: request.caller, yaml, at: state.index.0, ..Default::default() };
                self.apply_spec(actor, apply, spec, pins).await?;
            }
        }
        Ok(view(&progress(&*self.read().await?)))
    }

    pub(super) async fn record_drill(
        &self,
        actor: String,
        report: pb::RecoveryDrillReport,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        if state.platform.as_ref().is_none_or(|platform| platform.id != report.platform_id) {
            return Err(errors::refused_as(
                "other-platform",
                "another platform saved that snapshot".to_owned(),
            ));
        }
        if state.format < FORMAT_6 {
            return Err(Status::failed_precondition("every coordinator needs Muster 0.5.0 or later"));
        }
        let line = |text: &str| text.replace(char::is_control, " ").chars().take(NAME_LEN_MAX).collect();
        let change = PlatformBackupChange::Drilled(RecoveryDrill {
            at: self.now(&state),
            duration_ms: Millis(report.duration_ms),
            snapshot: line(&report.snapshot),
            failure: (!report.failure.is_empty()).then(|| line(&report.failure)),
        });
        let reply = self.propose(actor, report.caller, CommandKind::PlatformBackup(Box::new(change))).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    async fn check_import(&self, spec: PlatformSpec, pushed: BTreeSet<String>) -> Result<ImportView, Status> {
        self.must_lead()?;
        let (spec, mut checked) = self.plan_import(spec).await?;
        let state = self.parts.replica.state();
        let needs = simulated::in_place(|| image_review::needs_after(&state, &spec, self.now(&state)));
        checked.images = needs.into_iter().map(|need| need.image).collect();
        checked.absent = self.absent(&state, pushed).await?;
        Ok(checked)
    }

    /// Those of the images that no host has. Only the leader can ask the agents.
    async fn absent(&self, state: &State, mut images: BTreeSet<String>) -> Result<BTreeSet<String>, Status> {
        if !images.is_empty() {
            self.must_lead()?;
            let found = survey(&self.parts, state, images.clone(), SURVEY).await;
            if found.0.is_empty() {
                return Err(Status::unavailable("no host has listed its images"));
            }
            images.retain(|image| found.named(image).is_none());
        }
        Ok(images)
    }

    /// The spec as it would be applied, with the refusals and warnings of its plan.
    async fn plan_import(&self, mut spec: PlatformSpec) -> Result<(Arc<PlatformSpec>, ImportView), Status> {
        let state = self.parts.replica.state();
        let present = state.spec().ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        let changes = platform_export::fit(&mut spec, present);
        let parsed = Parsed { spec, places: Places::default() };
        let planned = self.plan_of(|now| validate::check(parsed, &Options::of(now))).await;
        let (spec, plan) = planned.map_err(|found| {
            errors::error_list(
                found.iter().map(|d| format!("{}: {}; {}", d.path, d.message, d.help)).collect(),
            )
        })?;
        let changes =
            changes.iter().map(|line| format!("the new hosts need `{line}`; write that in your spec"));
        let warnings = changes.chain(plan.warnings).collect();
        Ok((spec, ImportView { refusals: plan.refusals, warnings, ..progress(&state) }))
    }

    fn seal_import(
        &self,
        origin: RecoveryOrigin,
        secrets: BTreeMap<String, ExportedSecret>,
        backups: BTreeMap<Name, Value>,
    ) -> Result<Import, Status> {
        let is_short = |text: &String| text.len() <= NAME_LEN_MAX && !text.contains(char::is_control);
        if origin.ancestors.len() > ANCESTORS_MAX
            || !origin.ancestors.iter().chain([&origin.snapshot]).all(is_short)
        {
            let limits = format!("origin: at most {ANCESTORS_MAX} ids of at most {NAME_LEN_MAX} bytes");
            return Err(Status::invalid_argument(limits));
        }
        let seal = |(name, secret): (String, ExportedSecret)| {
            let value =
                secret.value.bytes().filter(|_| platform_export::is_portable(&name) && is_short(&name));
            let value = value.map(Secret::new);
            let value = value.ok_or_else(|| Status::invalid_argument("secrets: invalid name or value"))?;
            let sealed = self
                .parts
                .authority
                .sealed(&name, value.expose())
                .map_err(|error| errors::internal(&error))?;
            let details: Option<SecretDetails> = typed("secrets", secret.details)?;
            Ok((name, (sealed, details.unwrap_or_default())))
        };
        let history = |(name, row)| Ok((name, typed("backups", row)?));
        Ok(Import {
            origin,
            secrets: secrets.into_iter().map(seal).collect::<Result<_, Status>>()?,
            backups: backups.into_iter().map(history).collect::<Result<_, Status>>()?,
        })
    }
}

fn progress(state: &State) -> ImportView {
    ImportView {
        has_services: !state.services.is_empty(),
        origin: state.platform_backup.recovered.clone(),
        unrestored: state.platform_backup.unrestored.clone(),
        held: state
            .held
            .iter()
            .chain(state.services.keys().filter(|name| state.is_incomplete(name)))
            .cloned()
            .collect(),
        ..ImportView::default()
    }
}

fn typed<T: DeserializeOwned>(field: &str, value: Value) -> Result<T, Status> {
    serde_json::from_value(value).map_err(|error| malformed(field, &error))
}

/// Does not quote the parser's message, which can contain a secret.
fn malformed(field: &str, error: &serde_json::Error) -> Status {
    Status::invalid_argument(format!(
        "{field}: malformed at column {}; use the same version of Muster on this machine and the coordinators",
        error.column()
    ))
}
