// Fails HTTP calls to a peer whose WebSocket is down. Only that connection has pings, so MinIO keeps sending reads to a hung
// peer, and each waits for 30 s.

package cmd

import (
	"context"
	"io"
	"net/url"
)

func (client *storageRESTClient) call(
	ctx context.Context, method string, values url.Values, body io.Reader, length int64,
) (io.ReadCloser, error) {
	if !client.IsOnlineWS() {
		return nil, errDiskNotFound
	}
	return client.upstreamCall(ctx, method, values, body, length)
}

func (client *storageRESTClient) callGet(
	ctx context.Context, method string, values url.Values, body io.Reader, length int64,
) (io.ReadCloser, error) {
	if !client.IsOnlineWS() {
		return nil, errDiskNotFound
	}
	return client.upstreamCallGet(ctx, method, values, body, length)
}
