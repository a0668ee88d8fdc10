//! Tests of public buckets, user rights, and the servers' reports about their peers.

use std::collections::BTreeMap;

use muster_model::view::HealthWord;
use serde_json::json;

use super::declare_tests::declares;
use super::observe::UNREACHABLE;
use super::tests::{THREE, trio};
use super::{S3, Settings, declare, reason};
use crate::golden::{facts, name, problems, refused, running, spec};
use crate::kind::{Configurable, Kind, parts};

const PUBLIC: &str = r#"{"kind":"s3","buckets":[{"name":"assets","public":true},{"name":"logs"}]}"#;

#[test]
fn a_bucket_becomes_private_first_however_far_it_got_and_even_if_it_is_no_longer_listed() {
    let private = PUBLIC.replace(r#","public":true"#, "");
    for (until, next) in [(None, private.as_str()), (Some("public assets"), private.as_str()), (None, THREE)]
    {
        let mut records = BTreeMap::new();
        let calls = declares(&mut records, &spec(PUBLIC), until);
        assert_eq!(calls[..2], ["bucket assets", "public assets"]);
        let calls = declares(&mut records, &spec(next), None);
        assert_eq!(calls[0], "private assets");
        assert!(calls[1].starts_with("bucket ") && calls.last().unwrap() == "users", "{calls:?}");
        assert_eq!(records["public"], "");
    }
}

#[test]
fn the_plan_names_public_buckets() {
    let public = |json| {
        S3.remarks(&name("files"), &spec(json)).into_iter().filter(|line| line.contains("is public")).count()
    };
    assert_eq!((public(PUBLIC), public(THREE)), (1, 0));
}

#[test]
fn the_names_of_all_public_buckets_fit_into_the_record() {
    let buckets = |count: u32| {
        let bucket = |at: u32| json!({"name": format!("{}{at:02}", "b".repeat(61)), "public": true});
        json!({"kind": "s3", "buckets": (0..count).map(bucket).collect::<Vec<_>>()}).to_string()
    };
    declares(&mut BTreeMap::new(), &spec(&buckets(15)), None);
    refused(&buckets(16), "buckets");
}

#[test]
fn a_service_of_the_first_generation_is_not_declared_again() {
    let bucket = json!([{"name": "app", "versioning": false}]);
    let policy = json!({"muster-app": {"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:GetBucketLocation", "s3:ListBucket"], "Resource": ["arn:aws:s3:::app"]},
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"],
         "Resource": ["arn:aws:s3:::app/*"]}]}});
    let (first, second) = (spec(THREE), spec(r#"{"kind":"s3","defaults":2}"#));
    let (first, second) = (Settings::of(&first), Settings::of(&second));
    let users = json!([{"name": "app", "policy": "muster-app", "bucket": "app"}]);
    assert_eq!(json!([first.buckets, first.policies, first.users]), json!([bucket, policy, users]));
    assert_ne!(declare::wanted(first), declare::wanted(second));
}

#[test]
fn limited_users_stay_limited() {
    let policy = |user: &str| {
        let spec = spec(&format!(r#"{{"kind":"s3","defaults":2,"users":[{{"name":"web",{user}}}]}}"#));
        Settings::of(&spec).policies["muster-web"].to_string()
    };
    let has = |policy: String, words: &[&str]| words.iter().any(|word| policy.contains(word));
    assert!(!has(policy(r#""access":"readonly""#), &["s3:Put", "s3:Delete", "s3:Create", "s3:Abort"]));
    assert!(!has(policy(r#""access":"writeonly""#), &["s3:GetObject", "s3:Delete", "s3:Create"]));
    assert!(!has(
        policy(r#""access":"readwrite""#),
        &["s3:PutBucket", "s3:DeleteBucket", "s3:PutObjectRetention"]
    ));
    assert!(!has(policy(r#""buckets":[],"create_buckets":"web-""#), &["[]", ":::app"]));
}

#[test]
fn rights_that_reach_too_far_are_refused() {
    let users =
        |users: &str| format!(r#"{{"kind":"s3","buckets":[{{"name":"shop-logs"}}],"users":[{users}]}}"#);
    assert_eq!(problems(&users(r#"{"name":"web","manage_buckets":true,"create_buckets":"web-"}"#), &[]), []);
    for prefix in ["", "*", "a*", "Web", "-a", "mu", "muster-", "shop-"] {
        refused(
            &users(&format!(r#"{{"name":"web","create_buckets":"{prefix}"}}"#)),
            "users.0.create_buckets",
        );
    }
    let nested = r#"{"name":"web","create_buckets":"web-"},{"name":"api","create_buckets":"web-api-"}"#;
    refused(&users(nested), "users.0.create_buckets");
    refused(&users(r#"{"name":"web","access":"readonly","manage_buckets":true}"#), "users.0.manage_buckets");
    refused(r#"{"kind":"s3","buckets":[{"name":"assets","public":"yes"}]}"#, "buckets.0.public");
}

#[test]
fn a_ready_member_that_another_cannot_reach_degrades_the_service() {
    let (service, spec) = (name("files"), spec(THREE));
    let status = json!({"servers": [["files-1:9000", "online"], ["files-3:9000", "offline"]], "drives": []});
    let seen = S3.interpret(&spec, &running("files", 1, 1, &[("status", true, status)]));
    let mut members = trio();
    assert_eq!(S3.health(&facts(&service, &spec, members.clone())).word, HealthWord::Healthy);
    members[0].seen.as_mut().unwrap().facts.insert(UNREACHABLE.to_owned(), seen.facts[UNREACHABLE].clone());
    let facts = facts(&service, &spec, members);
    let [first, third] = [0, 2].map(|index| parts::title(&facts, &facts.members[index]));
    let health = S3.health(&facts);
    assert_eq!(
        (health.word, health.reasons),
        (HealthWord::Degraded, vec![reason::peer_unreachable(&first, &third)])
    );
}

#[test]
fn a_plan_names_a_resource_that_matches_nothing() {
    let is_named = |resource: &str| {
        let document = serde_json::json!({ "Statement": [{ "Effect": "Deny", "Action": ["s3:*"], "Resource": [resource] }] });
        let spec =
            serde_json::json!({ "kind": "s3", "policies": [{ "name": "closed", "document": document }] });
        let remarks = crate::kind::Configurable::remarks(
            &super::S3,
            &crate::golden::name("files"),
            &serde_json::from_value(spec).unwrap(),
        );
        remarks.iter().any(|line| line.contains("`closed` matches nothing"))
    };
    assert!(is_named("arn:aws:s3:::") && !is_named("arn:aws:s3:::*"));
}
