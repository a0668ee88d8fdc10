// Lists keys below another key, such as report/thumb.png beside report. MinIO stores and serves them but does not look
// inside an object's directory, which hides them from clients, backups and heals.

package cmd

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
)

// WalkDir streams one drive's objects and directories in the order of their keys.
func (s *xlStorage) WalkDir(ctx context.Context, options WalkDirOptions, output io.Writer) error {
	base := options.BaseDir
	isListing := !options.ReportNotFound && (base == "" || strings.HasSuffix(base, "/") && base[0] != '/')
	root, err := s.getVolDir(options.Bucket)
	if !isListing || isMinioMetaBucketName(options.Bucket) || err != nil || Access(root) != nil {
		return s.upstreamWalkDir(ctx, options, output)
	}
	encoder := newMetacacheWriter(output, 16*1024)
	encoder.reuseBlocks = true
	defer encoder.Close()
	entries, err := encoder.stream()
	if err != nil {
		return err
	}
	defer close(entries)

	walk := keyWalk{ctx: ctx, drive: s, root: root + "/", options: options, entries: entries}
	if base != "" {
		walk.object(base)
	}
	walk.directory(base, options.FilterPrefix)
	return ctx.Err()
}

// keyWalk skips what it cannot read: the caller merges the results of several drives. Directory names end in a slash.
type keyWalk struct {
	ctx     context.Context
	drive   *xlStorage
	root    string
	options WalkDirOptions
	entries chan<- metaCacheEntry
	// The number of objects sent, without deleted ones.
	visible int
}

type keyRole int

// An object whose key ends in a slash precedes the directory of that name.
const (
	keyOfObject keyRole = iota
	keyOfDirectory
)

type possibleKey struct {
	name string
	role keyRole
}

func (w *keyWalk) directory(parent, prefix string) {
	start := w.options.ForwardTo
	var keys []possibleKey
	for _, name := range w.subdirectories(parent) {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		directory := parent + name
		if key := decodeDirObject(strings.TrimSuffix(directory, "/")); key >= start {
			keys = append(keys, possibleKey{key, keyOfObject})
		}
		if directory >= start || strings.HasPrefix(start, directory) {
			keys = append(keys, possibleKey{directory, keyOfDirectory})
		}
	}
	slices.SortFunc(keys, func(a, b possibleKey) int {
		return cmp.Or(strings.Compare(a.name, b.name), cmp.Compare(a.role, b.role))
	})
	for _, key := range keys {
		switch {
		case w.ctx.Err() != nil || w.options.Limit > 0 && w.visible >= w.options.Limit:
			return
		case key.role == keyOfObject:
			w.object(key.name)
		case w.hasChildren(key.name):
			w.send(metaCacheEntry{name: key.name})
			if w.options.Recursive {
				w.directory(key.name, "")
			}
		}
	}
}

func (w *keyWalk) object(key string) {
	metadata, err := w.metadata(encodeDirObject(key) + "/")
	if err != nil {
		return
	}
	if versions, _, _ := isIndexedMetaV2(metadata); versions != nil && !versions.AllHidden(true) {
		w.visible++
	}
	w.send(metaCacheEntry{name: key, metadata: metadata})
}

func (w *keyWalk) send(entry metaCacheEntry) {
	select {
	case w.entries <- entry:
	case <-w.ctx.Done():
	}
}

func (w *keyWalk) metadata(directory string) ([]byte, error) {
	metadata, err := w.drive.readMetadata(w.ctx, w.root+directory+xlStorageFormatFile)
	diskHealthCheckOK(w.ctx, err)
	return metadata, err
}

func (w *keyWalk) isObject(directory string) bool {
	info, err := Lstat(w.root + directory + xlStorageFormatFile)
	return err == nil && info.Mode().IsRegular()
}

func (w *keyWalk) hasChildren(directory string) bool {
	if w.isObject(directory) {
		return len(w.subdirectories(directory)) > 0
	}
	countsLinks := w.drive.fsType == xfs || w.drive.fsType == ext4
	return !isDirEmpty(w.root+directory, !countsLinks)
}

// subdirectories leaves out those that hold an object's data.
func (w *keyWalk) subdirectories(parent string) []string {
	names, err := readDir(w.root + parent)
	diskHealthCheckOK(w.ctx, err)
	inObject := slices.Contains(names, xlStorageFormatFile)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, "/") })
	if !inObject || len(names) == 0 {
		return names
	}
	data := w.dataDirectories(parent)
	return slices.DeleteFunc(names, func(name string) bool { return data[name] || !w.leadsToObject(parent+name) })
}

// dataDirectories saves opening the directory of each version.
func (w *keyWalk) dataDirectories(object string) map[string]bool {
	var versions xlMetaV2
	metadata, err := w.metadata(object)
	if err != nil || versions.LoadOrConvert(metadata) != nil {
		return nil
	}
	names, _ := versions.getDataDirs()
	data := make(map[string]bool, len(names))
	for _, name := range names {
		data[name+"/"] = true
	}
	return data
}

func (w *keyWalk) leadsToObject(directory string) bool {
	leads := func(name string) bool { return w.leadsToObject(directory + name) }
	return w.isObject(directory) || slices.ContainsFunc(w.subdirectories(directory), leads)
}
