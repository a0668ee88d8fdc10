//! `muster backup`: takes, verifies, lists and deletes backups.

mod key;
pub mod list;
mod remove;
pub mod repository;
mod request;

use anyhow::Result;

pub use self::request::last;
use crate::app::App;
use crate::args::BackupCommand;
use crate::exit::Exit;

pub async fn run(app: &App, command: BackupCommand) -> Result<Exit> {
    match command {
        BackupCommand::Run { services, full, detach } => request::back_up(app, services, full, detach).await,
        BackupCommand::Verify { service, backup, detach } => {
            request::verify(app, &service, backup, detach).await
        }
        BackupCommand::Ls { service } => list::ls(app, service.as_ref()).await,
        BackupCommand::Show { service, id } => list::show(app, &service, id.as_deref()).await,
        BackupCommand::Rm { service, lineage } => remove::run(app, &service, &lineage).await,
        BackupCommand::Key { service } => key::run(app, &service).await,
    }
}
