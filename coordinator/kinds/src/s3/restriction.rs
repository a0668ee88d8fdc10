//! Refuses uploads while a disk is running out, with a quota on each bucket.

use muster_model::ids::Name;
use muster_model::plan::{Ask, S3Operation};

use super::S3;
use super::render::{BUCKET, signed};
use crate::kind::restriction::{Limit, Restriction};

impl Restriction for S3 {
    fn ask(&self, service: &Name, limit: Option<Limit>) -> Ask {
        Ask::S3(signed(service, S3Operation::Uploads { refused: limit.is_some(), except: BUCKET.to_owned() }))
    }

    fn needs_current_agent(&self) -> bool {
        true
    }

    fn instructions(&self) -> &'static str {
        "uploads fail with XMinioAdminBucketQuotaExceeded; to free space, delete objects, their old versions, and incomplete \
         multipart uploads; the servers free their space within 5 minutes"
    }

    fn command(&self, service: &Name) -> String {
        format!("muster conn {service}")
    }
}
