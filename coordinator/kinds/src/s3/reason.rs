//! Typed reasons of the `s3` kind. `member` names a slot and its host, as [`crate::kind::parts::title`] does.

use muster_model::ids::Name;
use muster_model::reason::Reason;

// Health.
muster_model::reasons! {
    "s3-formatting" fn formatting() => "formatting the drives";
    "s3-no-write-quorum" fn no_write_quorum(online: u32, needed: u32) =>
        "no write quorum: {online} of the {needed} required drives are online";
    "s3-default-login" fn default_login(member: &str) => "{member} accepts MinIO's default credentials";
    "s3-member-healing" fn member_healing(member: &str, detail: &str) => "{member}: {detail}";
    "s3-member-degraded" fn member_degraded(member: &str, detail: &str) => "{member}: {detail}";
    "s3-peer-unreachable" fn peer_unreachable(member: &str, peer: &str) =>
        "{member} cannot use the drives of {peer}, so objects written through it have less redundancy; run `muster net check`";
    "s3-proxies-not-ready" fn proxies_not_ready(proxy: &Name, ready: usize, members: usize) =>
        "{ready} of {members} members of {proxy} are ready";
}

// Stopping and replacing members, and requests that are rejected.
muster_model::reasons! {
    "s3-drive-status-unknown" fn drive_status_unknown(member: &str) =>
        "{member} has not reported the status of its drives yet; retry in a few seconds";
    "s3-just-started" fn just_started(member: &str, seconds: u64) => "{member} started less than {seconds} s ago";
    "s3-member-needed" fn member_needed(member: &str) =>
        "{member} reports that it cannot be stopped: write quorum would be lost, or a drive is healing";
    "s3-only-copy" fn only_copy(service: &Name) => "{service} has only one copy of its data";
    "s3-fence-incomplete" fn fence_incomplete(member: &str) => "{member} is not fenced off by all other hosts yet";
    "s3-awaits-heal" fn awaits_heal(member: &str) =>
        "waiting for the `heal` operation: {member} may lack objects that were written while it was offline";
    "s3-awaits-heal-after-fence" fn awaits_heal_after_fence(member: &str) =>
        "waiting for the `heal` operation: {member} may have objects that the other members lack";
    "s3-not-scalable" fn not_scalable() =>
        "the number of drives of an s3 service is fixed, because objects are spread over all of them; create a new \
         service with `copy_from`, and run `muster service copy`";
    "s3-no-drill-user" fn no_drill_user() =>
        "a drill needs a user that can read and write; add one with `access: readwrite`";
}

// The procedure `heal`.
muster_model::reasons! {
    "s3-no-ready-member" fn no_ready_member() => "waiting for a member to be ready";
    "s3-heal-starting" fn heal_starting() => "starting to heal all objects on all drives";
    "s3-heal-running" fn heal_running() => "healing all objects on all drives";
    "s3-heal-retry" fn heal_retry() => "waiting to retry the heal";
    "s3-heal-failed" fn heal_failed(error: &str) => "the heal failed: {error}";
    "s3-heal-incomplete" fn heal_incomplete(objects: u64, example: &str) =>
        "{objects} objects cannot be healed from the available drives, including {example}";
    "s3-healed" fn healed() => "all objects are intact on all available drives";
    "s3-healed-until-start" fn healed_until_start() => "all objects written before the heal started are intact";
}

// The procedure `try-image`.
muster_model::reasons! {
    "s3-awaits-image-test" fn awaits_image_test(image: &str) =>
        "waiting for image {image} to be tested on a temporary drive";
    "s3-no-host-for-image-test" fn no_host_for_image_test() => "waiting for the host of a member to be reachable";
    "s3-testing-image" fn testing_image(image: &str, host: &Name) =>
        "testing image {image} on a temporary drive on {host}";
    "s3-image-works" fn image_works(image: &str) => "image {image} works";
    "s3-image-test-failed" fn image_test_failed(image: &str, host: &Name, error: &str) =>
        "image {image} failed its test on {host}: {error}";
    /// `failure` is as it was recorded: `on HOST: ERROR`.
    "s3-image-rejected" fn image_rejected(image: &str, failure: &str) =>
        "no member was changed, because image {image} failed its test {failure}";
}

// The procedure `declare`.
muster_model::reasons! {
    "s3-creating-bucket" fn creating_bucket(bucket: &str) => "creating bucket {bucket}";
    "s3-setting-versioning" fn setting_versioning(bucket: &str) => "configuring versioning of bucket {bucket}";
    "s3-making-public" fn making_public(bucket: &str) => "making bucket {bucket} public";
    "s3-making-private" fn making_private(bucket: &str) => "making bucket {bucket} private";
    "s3-applying-policy" fn applying_policy(policy: &str) => "applying policy {policy}";
    "s3-applying-users" fn applying_users() => "creating or updating users";
    "s3-removing-user" fn removing_user(user: &str) => "removing user {user}";
    "s3-request-failed" fn request_failed(request: &Reason, error: &str) => "{request} failed: {error}";
    "s3-spec-changed" fn spec_changed() => "the spec changed; a new operation applies any remaining changes";
    "s3-declared" fn declared() => "buckets, policies and users match the spec";
}
