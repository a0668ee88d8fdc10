// Syncs new directory entries. MinIO syncs only the contents of files, so a power cut can undo an acknowledged upload.

package cmd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Rename returns once the new name is on disk.
func Rename(from, to string) error {
	if err := upstreamRename(from, to); err != nil {
		return err
	}
	return syncDirectoryEntry(to)
}

// Mkdir returns once the directory is on disk.
func Mkdir(name string, mode os.FileMode) error {
	if err := upstreamMkdir(name, mode); err != nil {
		return err
	}
	return syncDirectoryEntry(name)
}

func syncDirectoryEntry(name string) error {
	if isTemporaryPath(name) {
		return nil
	}
	parent, err := os.Open(filepath.Dir(filepath.Clean(name)))
	if errors.Is(err, fs.ErrNotExist) {
		// Another request has deleted it.
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// isTemporaryPath reports whether a path is in a drive's temporary directory, which a restart empties.
func isTemporaryPath(name string) bool {
	drive, _, found := strings.Cut(name, "/"+minioMetaTmpBucket+"/")
	return found && slices.Contains(globalEndpoints.LocalDisksPaths(), drive)
}
