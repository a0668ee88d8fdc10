# image: muster/minio:2026-02-12-p2
# variant: minio-2026-02-12 muster/minio:2026-02-12
# variant: minio-2026-02-12-p1 muster/minio:2026-02-12-p1
# The MinIO server at the last commit of its archived repository with the changes in fixes/, and `member`, the entrypoint of
# every image of kind `s3`. The variants are the same build, for specs that name the tag of an earlier Muster.
# Both are static; the image has no shell. MinIO servers compare checksums, so all hosts need the same build.
# memory-mib: 1536
# disk-mib: 4096
ARG GO_IMAGE=golang:1

FROM ${GO_IMAGE} AS dependencies
ARG GOPROXY=
ENV CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false -mod=readonly"
WORKDIR /src
COPY go.mod go.sum ./
RUN set -eu; \
    imports=$(go list -tags kqueue -f '{{join .Imports " "}}' github.com/minio/minio/cmd); \
    go build -tags kqueue -gcflags all=-dwarf=false $imports

FROM dependencies AS build
COPY member member
COPY fixes fixes
# `replace FILE RECEIVER FUNCTION` renames a function that fixes/ defines again. If it matches nothing, the compiler fails.
# `edit FILE FUNCTION OLD NEW` changes the one line of a function or type that matches OLD, and fails unless there is exactly one.
# `seconds FILE CONSTANT VALUE` shortens the timers that keep the objects of a lost server locked for up to two minutes.
RUN set -eu; \
    cd "$(go list -m -f '{{.Dir}}' github.com/minio/minio)"; \
    replace() { sed -i -E "s/^(func (\(\w+ \*?$2\) )?)($3\()/\1upstream\u\3/" "cmd/$1"; }; \
    replace admin-handlers-users.go adminAPIHandlers SetGroupStatus; \
    replace admin-handlers-users.go adminAPIHandlers SetUserStatus; \
    replace auth-handler.go '' authorizeRequest; \
    replace auth-handler.go '' checkRequestAuthTypeWithVID; \
    replace auth-handler.go '' isReqAuthenticated; \
    replace bucket-object-lock.go '' enforceRetentionBypassForPut; \
    replace bucket-policy.go '' getConditionValues; \
    replace common-main.go '' initConsoleServer; \
    replace erasure-healing.go erasureObjects HealObject; \
    replace erasure-object.go erasureObjects getObjectFileInfo; \
    replace iam.go IAMSys UpdateServiceAccount; \
    replace metacache-walk.go xlStorage WalkDir; \
    replace object-api-options.go '' putOptsFromReq; \
    replace object-handlers.go objectAPIHandlers DeleteObjectTaggingHandler; \
    replace object-handlers.go objectAPIHandlers GetObjectTaggingHandler; \
    replace object-handlers.go objectAPIHandlers PutObjectExtractHandler; \
    replace object-handlers.go objectAPIHandlers SelectObjectContentHandler; \
    replace os-instrumented.go '' Mkdir; \
    replace os-instrumented.go '' Rename; \
    replace storage-rest-client.go storageRESTClient call; \
    replace storage-rest-client.go storageRESTClient callGet; \
    replace storage-rest-server.go storageRESTServer ReadMultiple; \
    edit() { \
      lines="/^\(func\|type\) \(([^)]*) \)\?$2[( ]/,/^}/"; \
      [ "$(sed -n "${lines}p" "cmd/$1" | grep -c "$3")" = 1 ]; \
      sed -i "${lines}s/$3/$4/" "cmd/$1"; \
    }; \
    edit admin-handlers-users.go UpdateServiceAccount 'if sp.Version == "" .* {' 'if string(updateReq.NewPolicy) == "null" {'; \
    edit admin-handlers-users.go importIAM 'globalIAMSys.AddUsersToGroup(ctx, group, grpInfo.Members)' 'importGroup(ctx, group, grpInfo)'; \
    edit admin-handlers-users.go importIAM 'newServiceAccountOpts{' '& status: svcAcctReq.Status,'; \
    edit bucket-listobjects-handlers.go listObjectsV2Handler 'listObjectsV2InArchive(ctx,' 'listReadableArchive(ctx, r,'; \
    edit iam.go newServiceAccountOpts 'name, description' '&, status'; \
    edit iam.go NewServiceAccount 'string(auth.AccountOn)' 'initialStatus(opts.status)'; \
    edit iam-store.go UpdateServiceAccount 'nosp := .*' 'nosp := removesPolicy(opts.sessionPolicy)'; \
    for handler in upstreamDelete upstreamGet Put; do \
      edit object-handlers.go "${handler}ObjectTaggingHandler" 'getProxyTargets(.*)' 'taggingTargets()'; \
    done; \
    sed -i '/^func .* PostPolicyBucketHandler(/,/^}/s/getConditionValues(r, "", cred)/formConditionValues(r, formValues, cred)/' cmd/bucket-handlers.go; \
    grep -q formConditionValues cmd/bucket-handlers.go; \
    sed -i -E 's/subPolicy\.IsAllowed\(/policyAllows(*subPolicy, /; s/(combinedPolicy|sys\.GetCombinedPolicy\([a-z.]+\))\.IsAllowed\(/policyAllows(\1, /' cmd/iam.go; \
    [ "$(grep -c 'policyAllows(' cmd/iam.go)" = 9 ]; \
    seconds() { grep -qE "^\s+$2 = " "$1"; sed -i -E "s/^(\s+$2 = ).*/\1$3 * time.Second/" "$1"; }; \
    seconds internal/dsync/drwmutex.go drwMutexRefreshInterval 3; \
    seconds cmd/lock-rest-server.go lockValidityDuration 18; \
    seconds cmd/lock-rest-server.go lockMaintenanceInterval 2; \
    for file in /src/fixes/*.go; do cp "$file" "cmd/muster-${file##*/}"; done; \
    mkdir -p /out/usr/share/doc/minio; \
    cp -r LICENSE NOTICE CREDITS /src/fixes /out/usr/share/doc/minio/
# Go's index of the module does not list the added files. MinIO's package `cmd` is so large that it is compiled alone.
RUN set -eu; \
    export GODEBUG=goindex=0 GOMEMLIMIT=1100MiB; \
    cmd=github.com/minio/minio/cmd commit=7aac2a2c5b7c; \
    go build -p 1 -tags kqueue -gcflags all=-dwarf=false -o /out/usr/local/bin/ -ldflags "-s -w \
      -X $cmd.Version=2026-02-12T20:18:48Z -X $cmd.ReleaseTag=DEVELOPMENT.2026-02-12T20-18-48Z \
      -X $cmd.CopyrightYear=2026 -X $cmd.CommitID=$commit -X $cmd.ShortCommitID=$commit" \
      github.com/minio/minio ./member
RUN set -eu; \
    mkdir -p /out/etc /out/tmp /out/run /out/data /out/muster; \
    echo 'minio:x:9000:9000::/data:/sbin/nologin' >/out/etc/passwd; \
    echo 'minio:x:9000:' >/out/etc/group; \
    chmod 1777 /out/tmp; \
    chown 9000:9000 /out/data; \
    : >/out/etc/hosts

FROM scratch
COPY --from=build /out /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 9000:9000
ENTRYPOINT ["/usr/local/bin/member"]
