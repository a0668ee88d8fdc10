// Limits the rate of heals. MinIO slows them down only above 100 concurrent requests.

package cmd

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/minio/madmin-go/v3"
)

const (
	healBytesPerSecondAndCore = 32 << 20
	// Heals may be ahead of their rate by this much, so a few small objects never wait.
	healBurst = time.Second
	// The longest pause after one object.
	healPauseMax = time.Minute
)

// healPace holds the time at which this server's heals so far would have ended at their rate.
var healPace struct {
	sync.Mutex
	due time.Time
}

// HealObject pauses after it has written an object, when it no longer holds the object's lock.
func (er erasureObjects) HealObject(
	ctx context.Context, bucket, key, versionID string, options madmin.HealOpts,
) (madmin.HealResultItem, error) {
	result, err := er.upstreamHealObject(ctx, bucket, key, versionID, options)
	// With NoLock, the caller may hold the lock.
	if err != nil || options.NoLock || slices.Equal(result.Before.Drives, result.After.Drives) {
		return result, err
	}
	select {
	case <-time.After(healPause(result.ObjectSize)):
	case <-ctx.Done():
	}
	return result, nil
}

func healPause(bytes int64) time.Duration {
	seconds := float64(bytes) / float64(healBytesPerSecondAndCore*runtime.NumCPU())
	healPace.Lock()
	defer healPace.Unlock()
	ahead := max(time.Until(healPace.due), 0) + time.Duration(seconds*float64(time.Second))
	ahead = min(ahead, healPauseMax)
	healPace.due = time.Now().Add(ahead)
	return ahead - healBurst
}
