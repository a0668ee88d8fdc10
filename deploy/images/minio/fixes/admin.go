// This file requires the matching permission to disable a user or a group. MinIO checks only the one to enable it (SN-2026-009).

package cmd

import (
	"net/http"

	"github.com/minio/mux"
	"github.com/minio/pkg/v3/policy"
)

// SetUserStatus enables or disables a user.
func (a adminAPIHandlers) SetUserStatus(w http.ResponseWriter, r *http.Request) {
	if maySetStatus(w, r, policy.DisableUserAdminAction) {
		a.upstreamSetUserStatus(w, r)
	}
}

// SetGroupStatus enables or disables a group.
func (a adminAPIHandlers) SetGroupStatus(w http.ResponseWriter, r *http.Request) {
	if maySetStatus(w, r, policy.DisableGroupAdminAction) {
		a.upstreamSetGroupStatus(w, r)
	}
}

// maySetStatus has written the error if it returns false.
func maySetStatus(w http.ResponseWriter, r *http.Request, disable policy.AdminAction) bool {
	if mux.Vars(r)["status"] == "enabled" {
		return true
	}
	objects, _ := validateAdminReq(r.Context(), w, r, disable)
	return objects != nil
}
