// This file authorizes the requests for which MinIO reads an object first, or without the permission to read it.

package cmd

import (
	"context"
	"net/http"
	"net/url"

	"github.com/minio/madmin-go/v3"
	"github.com/minio/minio/internal/logger"
	"github.com/minio/pkg/v3/policy"
)

// GetObjectTaggingHandler returns an object's tags.
func (api objectAPIHandlers) GetObjectTaggingHandler(w http.ResponseWriter, r *http.Request) {
	if mayAccessTags(w, r, "GetObjectTagging", policy.GetObjectTaggingAction) {
		api.upstreamGetObjectTaggingHandler(w, r)
	}
}

// DeleteObjectTaggingHandler removes an object's tags.
func (api objectAPIHandlers) DeleteObjectTaggingHandler(w http.ResponseWriter, r *http.Request) {
	if mayAccessTags(w, r, "DeleteObjectTagging", policy.DeleteObjectTaggingAction) {
		api.upstreamDeleteObjectTaggingHandler(w, r)
	}
}

// mayAccessTags has written the error if it returns false. MinIO tells anybody that a key does not exist (SN-2026-022).
func mayAccessTags(w http.ResponseWriter, r *http.Request, operation string, action policy.Action) bool {
	ctx := newContext(r, w, operation)
	tagged := withStoredTags(r, func() map[string]string { return readStoredTags(r) })
	_, _, code := checkRequestAuthTypeCredential(ctx, tagged, action)
	if code != ErrNone {
		writeErrorResponse(ctx, w, errorCodes.ToAPIErr(code), r.URL)
		logger.AuditLog(ctx, w, r, mustGetClaimsFromToken(r))
	}
	return code == ErrNone
}

// taggingTargets is empty. MinIO forwards a tagging request for a missing object to the bucket's replication targets, where
// no condition tests the object's tags (SN-2026-022).
func taggingTargets() *madmin.BucketTargets {
	return &madmin.BucketTargets{}
}

// listReadableArchive lists the files in a ZIP archive only for a client that may download it (SN-2026-024).
func listReadableArchive(
	ctx context.Context, r *http.Request, store ObjectLayer, bucket, prefix, token, delimiter string, limit int, after string, headers http.Header,
) (ListObjectsV2Info, error) {
	archive, _, err := splitZipExtensionPath(prefix)
	if err != nil || !mayDownload(ctx, r, bucket, trimLeadingSlash(archive)) {
		return ListObjectsV2Info{}, PrefixAccessDenied{Bucket: bucket, Object: prefix}
	}
	return listObjectsV2InArchive(ctx, store, bucket, prefix, token, delimiter, limit, after, headers)
}

// mayDownload reports whether the client of an authenticated listing may read the current version of an object.
func mayDownload(ctx context.Context, listing *http.Request, bucket, object string) bool {
	// The listing's prefix and version must not satisfy a condition on downloads.
	query := url.Values{}
	keepFirst(query, listing.URL.Query(), "X-Amz-Credential", "AWSAccessKeyId", payloadHashHeader)
	download := withStoredTags(listing, func() map[string]string { return readTags(ctx, bucket, object, "") })
	download.URL = &url.URL{Path: listing.URL.Path, RawQuery: query.Encode()}

	client := logger.GetReqInfo(ctx)
	request := &logger.ReqInfo{Cred: client.Cred, Owner: client.Owner, BucketName: bucket, ObjectName: object}
	return authorizeRequest(logger.SetReqInfo(ctx, request), download, policy.GetObjectAction) == ErrNone
}
