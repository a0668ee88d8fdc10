// Package cmd holds Muster's fixes to MinIO. The Dockerfile adds these files to MinIO's package of the same name, and gives
// the functions that they replace the prefix "upstream".
//
// This file refuses the requests that MinIO does not handle safely. The proxies have the gravest of these rules too
// (kinds/s3/filter.cfg).
package cmd

import (
	"context"
	"encoding/base64"
	"io"
	"math"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio/internal/hash"
)

func init() {
	globalMiddlewares = append(globalMiddlewares, refuseUnsafeRequests)
	// Metadata also comes from the fields of an upload form, which a middleware does not see.
	supportedHeaders = slices.DeleteFunc(supportedHeaders, isReplicationField)
}

func refuseUnsafeRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if refusal := checkRequest(r); refusal != nil {
			writeErrorResponse(r.Context(), w, *refusal, r.URL)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func checkRequest(r *http.Request) *APIError {
	query := r.URL.Query()
	accessKeys := len(query["X-Amz-Credential"]) + len(query["AWSAccessKeyId"])
	if strings.HasPrefix(r.Header.Get("Authorization"), "AWS") {
		accessKeys++
	}
	switch {
	case accessKeys > 1:
		// MinIO verifies the signature of one key, and grants the rights of another.
		return denied("A request may name only one access key.")
	case strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING-") && query.Has("X-Amz-Credential"):
		// CVE-2026-41145
		return denied("A streaming upload must be signed in the Authorization header.")
	case isRequestUnsignedTrailerV4(r) && isRequestSignatureV4(r) && !hasCurrentDate(r):
		// MinIO checks the date of every other signed request. This one could be replayed with any content (SN-2026-023).
		skewed := errorCodes.ToAPIErr(ErrRequestTimeTooSkewed)
		return &skewed
	case hasReplicationField(r.Header) || hasReplicationField(query):
		// CVE-2026-34204, SN-2026-008
		return disabled("MinIO replication")
	}
	for name := range r.Header {
		// SN-2026-011
		if name = strings.ToLower(name); needsSignature(name) && signatureOmits(r, name) {
			return denied("The header " + name + " must be signed.")
		}
	}
	return nil
}

// needsSignature exempts the headers that MinIO ignores, that the signature covers otherwise, or that can only fail a request.
func needsSignature(header string) bool {
	name, found := strings.CutPrefix(header, "x-amz-")
	exempt := []string{"acl", "cf-id", "content-sha256", "date", "sdk-checksum-algorithm", "user-agent"}
	return found && !slices.Contains(exempt, name) && !strings.HasPrefix(name, "checksum-")
}

func hasCurrentDate(r *http.Request) bool {
	date, code := parseAmzDateHeader(r)
	return code == ErrNone && time.Since(date).Abs() <= globalMaxSkewTime
}

// signatureOmits reports whether a version 4 signature leaves a header out. Version 2 covers all x-amz- headers.
func signatureOmits(r *http.Request, header string) bool {
	if isRequestSignatureV4(r) {
		signature, _ := parseSignV4(r.Header.Get("Authorization"), "", serviceS3)
		return !slices.Contains(signature.SignedHeaders, header)
	}
	query := r.URL.Query()
	return query.Has("X-Amz-Credential") && !slices.Contains(strings.Split(query.Get("X-Amz-SignedHeaders"), ";"), header)
}

// isReqAuthenticated also verifies the body of a presigned request whose hash is in the header (SN-2026-012).
func isReqAuthenticated(ctx context.Context, r *http.Request, region string, service serviceType) APIErrorCode {
	code := upstreamIsReqAuthenticated(ctx, r, region, service)
	if code != ErrNone || !isRequestPresignedSignatureV4(r) || r.Form.Has(payloadHashHeader) || skipContentSha256Cksum(r) {
		return code
	}
	body, err := hash.NewReader(ctx, io.LimitReader(r.Body, math.MaxInt64), -1, "", r.Header.Get(payloadHashHeader), -1)
	if err != nil {
		return ErrContentSHA256Mismatch
	}
	r.Body = body
	return ErrNone
}

func hasReplicationField(fields map[string][]string) bool {
	for name := range fields {
		if isReplicationField(name) {
			return true
		}
	}
	return false
}

func isReplicationField(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "x-minio-replication-") || strings.HasPrefix(name, "x-minio-source-") || name == "x-amz-replication-status"
}

// PutObjectExtractHandler is disabled because of CVE-2026-40344.
func (objectAPIHandlers) PutObjectExtractHandler(w http.ResponseWriter, r *http.Request) {
	writeErrorResponse(r.Context(), w, *disabled("Snowball extraction"), r.URL)
}

// SelectObjectContentHandler is disabled because of CVE-2026-39414.
func (objectAPIHandlers) SelectObjectContentHandler(w http.ResponseWriter, r *http.Request) {
	writeErrorResponse(r.Context(), w, *disabled("S3 Select"), r.URL)
}

// ReadMultiple is disabled because of CVE-2026-42600. No server calls it.
func (*storageRESTServer) ReadMultiple(w http.ResponseWriter, r *http.Request) {
	writeErrorResponse(r.Context(), w, *disabled("This internode call"), r.URL)
}

// sharesNoObject reports whether a request to the console would make it fetch anything but an object, such as the server's
// metrics (SN-2026-014).
func sharesNoObject(r *http.Request) bool {
	if !strings.HasPrefix(path.Clean(r.URL.Path), "/api/v1/download-shared-object/") {
		return false
	}
	link, decodeError := base64.RawURLEncoding.DecodeString(path.Base(path.Clean(r.URL.Path)))
	target, err := url.Parse(string(link))
	if decodeError != nil || err != nil {
		return true
	}
	bucket, object := path2BucketObject(path.Clean("/" + target.Path))
	return bucket == minioReservedBucket || object == ""
}

func denied(message string) *APIError {
	return &APIError{Code: "AccessDenied", Description: message, HTTPStatusCode: http.StatusForbidden}
}

func disabled(feature string) *APIError {
	return &APIError{Code: "NotImplemented", Description: feature + " is disabled.", HTTPStatusCode: http.StatusNotImplemented}
}
