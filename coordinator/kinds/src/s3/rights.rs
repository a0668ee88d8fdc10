//! The policy documents that Muster writes: a user's rights on its buckets, and anonymous reads of a public bucket.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::defaults_1;
use crate::kind::defaults::Defaults;

/// What a user may do with its buckets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    #[default]
    ReadWrite,
    ReadOnly,
    WriteOnly,
}

/// The rights of one user.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rights<'a> {
    /// The generation of the service.
    pub defaults: Defaults,
    /// Its buckets.
    pub buckets: &'a [String],
    /// What it may do with their objects.
    pub access: Access,
    /// It may also change their settings.
    pub manages: bool,
    /// It may create, use and delete buckets whose names start with this.
    pub prefix: Option<&'a str>,
}

/// Reading a bucket's settings. MinIO asks for `GetBucketPolicy` when a client reads an ACL.
const READ_BUCKET: &[&str] = &[
    "s3:ListBucketVersions",
    "s3:GetBucketVersioning",
    "s3:GetBucketTagging",
    "s3:GetBucketCors",
    "s3:GetBucketPolicy",
    "s3:GetBucketPolicyStatus",
    "s3:GetBucketNotification",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetEncryptionConfiguration",
    "s3:GetLifecycleConfiguration",
];
const READ_OBJECT: &[&str] = &[
    "s3:GetObjectVersion",
    "s3:GetObjectAttributes",
    "s3:GetObjectVersionAttributes",
    "s3:GetObjectTagging",
    "s3:GetObjectRetention",
    "s3:GetObjectLegalHold",
];
const MANAGE_BUCKET: &[&str] = &[
    "s3:PutBucketVersioning",
    "s3:PutBucketTagging",
    "s3:PutBucketPolicy",
    "s3:DeleteBucketPolicy",
    "s3:PutLifecycleConfiguration",
    "s3:PutBucketObjectLockConfiguration",
    "s3:ListenBucketNotification",
];
const MANAGE_OBJECT: &[&str] = &["s3:PutObjectRetention", "s3:PutObjectLegalHold"];

impl Rights<'_> {
    /// The user's policy.
    pub fn policy(&self) -> Value {
        let mut statements = self.statements(self.buckets, &[]).to_vec();
        if let Some(prefix) = self.prefix {
            let owner = Self { access: Access::ReadWrite, manages: true, ..*self };
            statements.extend(owner.statements(&[format!("{prefix}*")], &["s3:DeleteBucket"]));
        }
        // MinIO rejects a statement without a resource.
        statements.retain(|statement| self.prefix.is_none() || statement["Resource"] != json!([]));
        json!({ "Version": "2012-10-17", "Statement": statements })
    }

    fn statements(&self, buckets: &[String], more: &[&str]) -> [Value; 2] {
        let mut on_bucket = [&["s3:GetBucketLocation", "s3:ListBucket"], more].concat();
        let mut on_object = match self.access {
            Access::ReadWrite => {
                vec!["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
            }
            Access::ReadOnly => vec!["s3:GetObject"],
            Access::WriteOnly => vec!["s3:PutObject", "s3:AbortMultipartUpload"],
        };
        if !defaults_1::has_basic_rights(self.defaults) || self.manages {
            if self.access != Access::WriteOnly {
                on_bucket.extend(READ_BUCKET);
                on_object.extend(READ_OBJECT);
            }
            if self.access != Access::ReadOnly {
                on_bucket.push("s3:ListBucketMultipartUploads");
                on_object.extend(["s3:ListMultipartUploadParts", "s3:PutObjectTagging"]);
            }
            if self.access == Access::ReadWrite {
                // Clients create their bucket before they use it, and expect `BucketAlreadyOwnedByYou`.
                on_bucket.push("s3:CreateBucket");
                on_object.extend(["s3:DeleteObjectVersion", "s3:DeleteObjectTagging"]);
            }
        }
        if self.manages {
            on_bucket.extend(MANAGE_BUCKET);
            on_object.extend(MANAGE_OBJECT);
        }
        [(on_bucket, ""), (on_object, "/*")].map(|(actions, below)| {
            let resources: Vec<String> =
                buckets.iter().map(|name| format!("arn:aws:s3:::{name}{below}")).collect();
            json!({ "Effect": "Allow", "Action": actions, "Resource": resources })
        })
    }
}

/// The bucket policy that lets anybody read the current version of an object whose key they know.
pub fn public(bucket: &str) -> Value {
    json!({
        "Version": "2012-10-17",
        "Statement": [{
            "Effect": "Allow",
            "Principal": { "AWS": ["*"] },
            "Action": ["s3:GetObject"],
            "Resource": [format!("arn:aws:s3:::{bucket}/*")],
            // In MinIO, `GetObject` also covers replaced and deleted versions.
            "Condition": { "StringEquals": { "s3:versionid": [""] } },
        }],
    })
}
