// This file closes the ways in which MinIO grants more than a policy says.

package cmd

import (
	"context"
	"net/http"
	"slices"

	"github.com/minio/minio/internal/logger"
	"github.com/minio/pkg/v3/policy"
)

const forceDeleteHeader = "X-Minio-Force-Delete"

// bucketChanges can expose or destroy a bucket's objects.
var bucketChanges = []policy.Action{
	policy.DeleteBucketAction, policy.DeleteBucketPolicyAction, policy.ForceDeleteBucketAction, policy.PutBucketLifecycleAction,
	policy.PutBucketObjectLockConfigurationAction, policy.PutBucketPolicyAction, policy.PutBucketVersioningAction,
	policy.PutReplicationConfigurationAction,
}

// policyAllows requires that a change of a bucket is granted on the bucket. MinIO also accepts BUCKET/* (SN-2026-004).
func policyAllows(rules policy.Policy, args policy.Args) bool {
	if args.IsOwner || args.DenyOnly || !slices.Contains(bucketChanges, args.Action) {
		return rules.IsAllowed(args)
	}
	return rules.IsAllowed(args) && slices.ContainsFunc(rules.Statements, func(statement policy.Statement) bool {
		namesBucket := len(statement.Resources) == 0 || statement.Resources.Match(args.BucketName, args.ConditionValues)
		return statement.Effect == policy.Allow && namesBucket && statement.IsAllowed(args)
	})
}

// authorizeRequest also requires s3:DeleteObjectVersion for a deletion that versioning cannot undo (SN-2026-010).
func authorizeRequest(ctx context.Context, r *http.Request, action policy.Action) APIErrorCode {
	code := upstreamAuthorizeRequest(ctx, r, action)
	if code != ErrNone || action != policy.DeleteObjectAction {
		return code
	}
	request := logger.GetReqInfo(ctx)
	isPermanent := request.VersionID != "" || r.Header.Get(forceDeleteHeader) != ""
	if isPermanent && (globalBucketVersioningSys.Enabled(request.BucketName) || globalBucketVersioningSys.Suspended(request.BucketName)) {
		return upstreamAuthorizeRequest(ctx, r, policy.DeleteObjectVersionAction)
	}
	return ErrNone
}
