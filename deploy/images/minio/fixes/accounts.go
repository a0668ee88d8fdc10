// This file keeps the restrictions of service accounts and groups through an edit (SN-2026-021) and an import (SN-2026-025).

package cmd

import (
	"context"
	"time"

	"github.com/minio/minio/internal/auth"
	"github.com/minio/pkg/v3/policy"
)

// removesPolicy reports whether an edit has an empty policy. MinIO also removes the policy if the edit has none.
func removesPolicy(requested *policy.Policy) bool {
	return requested != nil && requested.Version == "" && requested.IsEmpty()
}

// UpdateServiceAccount also applies a policy without a version, which MinIO accepts and then discards.
func (sys *IAMSys) UpdateServiceAccount(ctx context.Context, accessKey string, opts updateServiceAccountOpts) (time.Time, error) {
	opts.sessionPolicy = withVersion(opts.sessionPolicy)
	return sys.upstreamUpdateServiceAccount(ctx, accessKey, opts)
}

func withVersion(rules *policy.Policy) *policy.Policy {
	if rules == nil || rules.Version != "" || rules.IsEmpty() {
		return rules
	}
	versioned := *rules
	versioned.Version = policy.DefaultVersion
	return &versioned
}

// initialStatus is the status of a new service account. Only an import requests one.
func initialStatus(requested string) string {
	if requested == "" || requested == auth.AccountOn || requested == statusEnabled {
		return auth.AccountOn
	}
	return auth.AccountOff
}

// importGroup disables a group before it adds the members, so that they never have its rights.
func importGroup(ctx context.Context, name string, group GroupInfo) (time.Time, error) {
	if group.Status == statusDisabled {
		if _, err := globalIAMSys.AddUsersToGroup(ctx, name, nil); err != nil {
			return time.Time{}, err
		}
		if _, err := globalIAMSys.SetGroupStatus(ctx, name, false); err != nil {
			return time.Time{}, err
		}
	}
	return globalIAMSys.AddUsersToGroup(ctx, name, group.Members)
}
