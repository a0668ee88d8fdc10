// This file protects stored versions, and their retention, from changes that MinIO permits.

package cmd

import (
	"context"
	"errors"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/minio/minio/internal/auth"
	objectlock "github.com/minio/minio/internal/bucket/object/lock"
	"github.com/minio/pkg/v3/policy"
)

// putOptsFromReq refuses an upload that names a version, which it would overwrite (SN-2026-016). Only replication does that.
func putOptsFromReq(ctx context.Context, r *http.Request, bucket, object string, metadata map[string]string) (ObjectOptions, error) {
	if r.Form.Get("versionId") != "" {
		return ObjectOptions{}, InvalidArgument{Bucket: bucket, Object: object, Err: errors.New("an upload cannot name a version")}
	}
	return upstreamPutOptsFromReq(ctx, r, bucket, object, metadata)
}

// enforceRetentionBypassForPut requires s3:PutObjectRetention for any change, and s3:BypassGovernanceRetention to weaken a
// retention. MinIO accepts either for both (SN-2026-015).
func enforceRetentionBypassForPut(
	ctx context.Context, r *http.Request, stored ObjectInfo, wanted *objectlock.ObjectRetention, cred auth.Credentials, owner bool,
) error {
	if err := upstreamEnforceRetentionBypassForPut(ctx, r, stored, wanted, cred, owner); err != nil {
		return err
	}
	until := wanted.RetainUntilDate.Time
	conditions := getConditionValues(r, "", cred)
	conditions["object-lock-mode"] = []string{string(wanted.Mode)}
	conditions["object-lock-retain-until-date"] = []string{until.UTC().Format(time.RFC3339)}
	conditions["object-lock-remaining-retention-days"] = []string{strconv.Itoa(max(0, int(math.Ceil(time.Until(until).Hours()/24))))}
	allows := func(action policy.Action) bool {
		return globalIAMSys.IsAllowed(policy.Args{
			AccountName: cred.AccessKey, Groups: cred.Groups, Claims: cred.Claims, IsOwner: owner,
			Action: action, BucketName: stored.Bucket, ObjectName: stored.Name, ConditionValues: conditions,
		})
	}
	present := objectlock.GetObjectRetentionMeta(stored.UserDefined)
	isActive := present.Mode.Valid() && present.RetainUntilDate.After(time.Now())
	weakens := isActive && (wanted.Mode != present.Mode || until.Before(present.RetainUntilDate.Time))
	if !allows(policy.PutObjectRetentionAction) || weakens && !allows(policy.BypassGovernanceRetentionAction) {
		return errAuthentication
	}
	return nil
}
