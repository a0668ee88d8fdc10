// Answers 503 when the current version of an object may depend on an offline drive. MinIO ignores a version that too few
// online drives have, and answers with 404 or with an older version.

package cmd

import (
	"context"
	"time"
)

// driveVote is how one drive's metadata compares with the result of a read.
type driveVote int

const (
	driveAgrees driveVote = iota
	driveHasNewer
	driveUnavailable
)

func (er erasureObjects) getObjectFileInfo(
	ctx context.Context, bucket, key string, options ObjectOptions, withData bool,
) (FileInfo, []FileInfo, []StorageAPI, error) {
	found, copies, sources, err := er.upstreamGetObjectFileInfo(ctx, bucket, key, options, withData)
	// A server must be able to start while a drive is offline, so its own files are exempt.
	if er.setDriveCount == 1 || isMinioMetaBucketName(bucket) {
		return found, copies, sources, err
	}
	drives := er.getDisks()
	missing := isErrObjectNotFound(err) || isErrVersionNotFound(err) || isErrBucketNotFound(err)
	latestOfSeveral := err == nil && options.VersionID == "" && (options.Versioned || options.VersionSuspended)
	// A drive that has just failed can still count as online, so every such read is checked.
	if !missing && !latestOfSeveral {
		return found, copies, sources, err
	}

	votes := make(chan driveVote, len(drives))
	for _, drive := range drives {
		go func() { votes <- askDrive(ctx, drive, bucket, key, options.VersionID, found.ModTime) }()
	}
	count := map[driveVote]int{}
	for range drives {
		count[<-votes]++
		// A version needs at least half of the drives to be readable.
		if 2*count[driveAgrees] > len(drives) {
			return found, copies, sources, err
		}
	}
	switch {
	case count[driveUnavailable] == 0:
		// A drive may have returned since the first read.
		return er.upstreamGetObjectFileInfo(ctx, bucket, key, options, withData)
	case count[driveHasNewer] == 0 && 2*count[driveAgrees] == len(drives):
		// An acknowledged write has reached more than half of the drives.
		return found, copies, sources, err
	}
	return FileInfo{}, nil, nil, InsufficientReadQuorum{Bucket: bucket, Object: key, Type: RQInsufficientOnlineDrives}
}

func isDriveOffline(drive StorageAPI) bool { return drive == nil || !drive.IsOnline() }

// askDrive compares a drive's copy with the version written at the given time, which is zero if the read found none.
func askDrive(ctx context.Context, drive StorageAPI, bucket, key, version string, written time.Time) driveVote {
	if isDriveOffline(drive) {
		return driveUnavailable
	}
	stored, err := drive.ReadVersion(ctx, "", bucket, key, version, ReadOptions{})
	switch {
	case err == nil && stored.ModTime.After(written):
		return driveHasNewer
	case err == nil || IsErr(err, errFileNotFound, errFileVersionNotFound, errVolumeNotFound, errFileCorrupt):
		return driveAgrees
	}
	return driveUnavailable
}
