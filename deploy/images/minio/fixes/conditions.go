// This file decides which values the conditions of a policy test. MinIO adds every header and query parameter to them, so a
// client could supply any value. The proxies refuse such requests for servers without this file (kinds/s3/conditions.cfg).

package cmd

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"
	"github.com/minio/minio-go/v7/pkg/tags"
	"github.com/minio/minio/internal/auth"
	"github.com/minio/mux"
	"github.com/minio/pkg/v3/policy"
)

const (
	copySourceHeader   = "X-Amz-Copy-Source"
	payloadHashHeader  = "X-Amz-Content-Sha256"
	storageClassHeader = "X-Amz-Storage-Class"
	taggingHeader      = "X-Amz-Tagging"
	existingTagPrefix  = "ExistingObjectTag/"
	requestTagPrefix   = "RequestObjectTag/"
	requestTagKeys     = "RequestObjectTagKeys"
)

var (
	// MinIO's handlers pass values to the conditions in these headers.
	handlerHeaders = []string{"Prefix", "Delimiter", "X-Amz-Signature-Age"}
	// These determine the type of authentication, and describe the client.
	clientHeaders     = []string{"Authorization", "Content-Type", payloadHashHeader, "User-Agent", "Referer"}
	encryptionHeaders = []string{
		"X-Amz-Server-Side-Encryption", "X-Amz-Server-Side-Encryption-Customer-Algorithm", "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id",
	}
	uploadHeaders = []string{
		copySourceHeader, "X-Amz-Metadata-Directive",
		"X-Amz-Object-Lock-Mode", "X-Amz-Object-Lock-Legal-Hold", "X-Amz-Object-Lock-Retain-Until-Date",
	}
	// An upload can also have these in its query, in any case.
	metadataHeaders = []string{storageClassHeader, taggingHeader}
)

// Keys of a request's context.
type (
	storedTagsKey     struct{}
	deletedVersionKey struct{}
)

func init() {
	globalMiddlewares = append(globalMiddlewares, guardConditions)
}

func guardConditions(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if header := misplacedHeader(r); header != "" {
			writeErrorResponse(r.Context(), w, *denied("This request may not have, or repeat, " + header + "."), r.URL)
			return
		}
		if r.Method == http.MethodPut || readsWithoutTags(r) {
			next.ServeHTTP(w, withStoredTags(r, func() map[string]string { return readStoredTags(r) }))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// withStoredTags returns a copy of a request whose conditions test these tags. They are read once, if at all.
func withStoredTags(r *http.Request, read func() map[string]string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), storedTagsKey{}, sync.OnceValue(read)))
}

// misplacedHeader names a header that cannot be ignored: a handler sets it too, or its effect would be ambiguous.
func misplacedHeader(r *http.Request) string {
	has := func(name string) bool { return len(r.Header[name]) > 0 }
	for _, name := range handlerHeaders {
		if has(name) {
			return name
		}
	}
	query := r.URL.Query()
	for _, name := range metadataHeaders {
		if len(r.Header[name]) > 1 || len(valuesInAnyCase(query, name)) > 1 {
			return name
		}
	}
	switch {
	case has(taggingHeader) && !uploadsObject(r):
		return taggingHeader
	case has(copySourceHeader) && (r.Method != http.MethodPut || !uploadsObject(r) || query.Has("versionId")):
		return copySourceHeader
	}
	return ""
}

// getConditionValues gives MinIO's function only those parts of a request that its handler acts on.
func getConditionValues(r *http.Request, location string, cred auth.Credentials) map[string][]string {
	query, reduced := r.URL.Query(), *r
	reduced.Header, reduced.Form = effectiveHeaders(r, query), effectiveQuery(r, query)
	reduced.URL = &url.URL{RawQuery: reduced.Form.Encode()}
	values := upstreamGetConditionValues(&reduced, location, cred)
	values["versionid"] = []string{effectiveVersion(r, query)}
	if isRequestSignatureV4(r) && (isRequestSignStreamingTrailerV4(r) || isRequestUnsignedTrailerV4(r)) {
		// MinIO leaves both empty for an upload with a trailing checksum (SN-2026-023).
		values["signatureversion"], values["authType"] = []string{signV4Algorithm}, []string{"REST-HEADER"}
	}
	delete(values, "SourceIp")
	if address := clientAddress(r); address.IsValid() {
		values["SourceIp"] = []string{address.String()}
	}
	if r.Method == http.MethodPut || r.Method == http.MethodPost {
		// Here the tagging header has the client's new tags. Otherwise, the handler has put the stored ones there.
		maps.DeleteFunc(values, func(key string, _ []string) bool { return strings.HasPrefix(key, existingTagPrefix) })
	}
	lookup, found := r.Context().Value(storedTagsKey{}).(func() map[string]string)
	if found && cred.AccessKey != globalActiveCred.AccessKey {
		for key, value := range lookup() {
			values[existingTagPrefix+key] = []string{value}
		}
	}
	return values
}

// formConditionValues adds the fields of an upload form that take the place of an upload's headers.
func formConditionValues(r *http.Request, form http.Header, cred auth.Credentials) map[string][]string {
	values := getConditionValues(r, "", cred)
	keepFirst(values, form, encryptionHeaders...)
	if classes := form[storageClassHeader]; len(classes) > 0 {
		// The handler stores them in this form.
		values[storageClassHeader] = []string{strings.Join(classes, ",")}
	}
	// The handler refuses tags that do not parse.
	if given, err := tags.ParseObjectXML(strings.NewReader(form.Get(postPolicyBucketTagging))); err == nil {
		for key, value := range given.ToMap() {
			values[requestTagPrefix+key] = []string{value}
			values[requestTagKeys] = append(values[requestTagKeys], key)
		}
	}
	return values
}

// checkRequestAuthTypeWithVID authorizes one entry of DeleteObjects, whose version is in the request's body.
func checkRequestAuthTypeWithVID(ctx context.Context, r *http.Request, action policy.Action, bucket, object, version string) APIErrorCode {
	r = r.WithContext(context.WithValue(r.Context(), deletedVersionKey{}, version))
	code := upstreamCheckRequestAuthTypeWithVID(ctx, r, action, bucket, object, version)
	if code == ErrNone && (object == "" || !IsValidObjectPrefix(object)) {
		// The policy has matched the key as written, but the drives would resolve it, even into another bucket (SN-2026-020).
		return ErrInvalidObjectName
	}
	return code
}

func effectiveHeaders(r *http.Request, query url.Values) http.Header {
	headers := http.Header{}
	keepFirst(headers, r.Header, handlerHeaders...)
	keepFirst(headers, r.Header, clientHeaders...)
	if mux.Vars(r)["object"] != "" {
		keepFirst(headers, r.Header, encryptionHeaders...)
	}
	if getRequestAuthType(r) == authTypePresigned {
		keepFirst(headers, query, payloadHashHeader)
	}
	if uploadsObject(r) {
		for _, name := range metadataHeaders {
			if values := valuesInAnyCase(query, name); len(values) > 0 {
				headers[name] = values
			}
		}
		keepFirst(headers, r.Header, storageClassHeader)
		keepFirst(headers, r.Header, uploadHeaders...)
	}
	keepFirst(headers, r.Header, taggingHeader)
	return headers
}

func effectiveQuery(r *http.Request, query url.Values) url.Values {
	kept := url.Values{}
	keepFirst(kept, query, "X-Amz-Credential", "AWSAccessKeyId")
	if (r.Method == http.MethodGet || r.Method == http.MethodHead) && mux.Vars(r)["object"] == "" {
		keepFirst(kept, query, "prefix", "delimiter", "max-keys")
	}
	return kept
}

// effectiveVersion is the version that a request acts on, in the spelling of listings.
func effectiveVersion(r *http.Request, query url.Values) string {
	version, isDeleted := r.Context().Value(deletedVersionKey{}).(string)
	if !isDeleted {
		if source := copySourceOf(r); source != nil {
			query = source.Query()
		}
		version = strings.TrimSpace(query.Get("versionId"))
	}
	if id, err := uuid.Parse(version); err == nil {
		return id.String()
	}
	return version
}

// readsWithoutTags reports whether a request reads an object through a handler that does not pass its tags to the conditions.
func readsWithoutTags(r *http.Request) bool {
	return r.Method == http.MethodGet && r.URL.Query().Has("attributes") || readsArchive(r)
}

// readsArchive reports whether a request reads a file in a ZIP archive.
func readsArchive(r *http.Request) bool {
	readsSetting := slices.ContainsFunc([]string{"acl", "attributes", "legal-hold", "retention", "tagging", "uploadId"}, r.URL.Query().Has)
	return r.Header.Get(xMinIOExtract) == "true" && (r.Method == http.MethodHead || r.Method == http.MethodGet && !readsSetting)
}

// readStoredTags returns the tags of the object that is copied or read, or those that a tagging request acts on.
func readStoredTags(r *http.Request) map[string]string {
	query := r.URL.Query()
	var bucket, object string
	if source := copySourceOf(r); source != nil {
		bucket, object = path2BucketObject(source.Path)
		object = trimLeadingSlash(object)
	} else if query.Has("tagging") || readsWithoutTags(r) {
		bucket = mux.Vars(r)["bucket"]
		object, _ = unescapePath(mux.Vars(r)["object"])
		if archive, _, err := splitZipExtensionPath(object); err == nil && readsArchive(r) {
			object = archive
		}
	}
	return readTags(r.Context(), bucket, object, effectiveVersion(r, query))
}

func readTags(ctx context.Context, bucket, object, version string) map[string]string {
	store := newObjectLayerFn()
	if store == nil || object == "" {
		return nil
	}
	// The handler may already hold the object's lock. If the object cannot be read, the handler reports that.
	info, err := store.GetObjectInfo(ctx, bucket, object, ObjectOptions{VersionID: version, NoLock: true})
	if err != nil {
		return nil
	}
	stored, err := tags.ParseObjectTags(info.UserTags)
	if err != nil {
		return nil
	}
	return stored.ToMap()
}

// uploadsObject reports whether a request creates an object or a part of one. An upload form has no object in its path.
func uploadsObject(r *http.Request) bool {
	if mux.Vars(r)["object"] == "" {
		return false
	}
	changesSetting := slices.ContainsFunc([]string{"acl", "legal-hold", "retention", "tagging"}, r.URL.Query().Has)
	return r.Method == http.MethodPost || r.Method == http.MethodPut && !changesSetting
}

func copySourceOf(r *http.Request) *url.URL {
	header := r.Header.Get(copySourceHeader)
	if source, err := url.Parse(header); err == nil && header != "" {
		return source
	}
	return nil
}

// keepFirst copies the first value of each name, which is the one that handlers read.
func keepFirst(to, from map[string][]string, names ...string) {
	for _, name := range names {
		if values := from[name]; len(values) > 0 {
			to[name] = []string{values[0]}
		}
	}
}

func valuesInAnyCase(query url.Values, name string) (found []string) {
	for key, values := range query {
		if http.CanonicalHeaderKey(key) == name {
			found = append(found, values...)
		}
	}
	return found
}
