// Package rollout is a Traefik plugin that compares the responses of an app's old and new members during an update (ADR 67).
package rollout

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"
)

const (
	// Only the responses this shortly before the latest one count.
	window    = 5 * time.Second
	errorsMin = 5
	// The limits keep one visitor from displacing the others, and bound the memory.
	pathsMax    = 16
	visitorsMax = 256
	// The visitor of the gateway's own requests.
	gateway = ""
)

// Config has the watches as JSON. With Report, the handler responds with their verdicts.
type Config struct {
	Watches string
	Report  bool
}

// Watch is one route of an app that is being updated.
type Watch struct {
	// Key names the update.
	Key  string
	Host string
	// Root is the path of the route's front page, as the members see it.
	Root string
	Old  []string
	New  []string
}

// outcome is what one visitor last got for one path.
type outcome struct {
	at time.Time
	// The number of server errors in a row.
	errors int
}

// tally has the outcomes at the old or the new members, by visitor and path.
type tally struct {
	latest   time.Time
	visitors map[string]map[string]*outcome
}

// The tallies outlast reloads of the configuration.
var (
	lock    sync.Mutex
	tallies = map[string]*tally{}
	pending = map[string]bool{}
	client  = &http.Transport{DisableKeepAlives: true, ResponseHeaderTimeout: window}
)

// CreateConfig returns the defaults.
func CreateConfig() *Config {
	return &Config{Watches: "[]"}
}

// New returns the handler.
func New(_ context.Context, next http.Handler, config *Config, _ string) (http.Handler, error) {
	var watches []Watch
	if err := json.Unmarshal([]byte(config.Watches), &watches); err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		if config.Report {
			_, _ = response.Write([]byte(report(watches)))
		} else if len(watches) == 0 || request.Header.Get("Upgrade") != "" {
			next.ServeHTTP(response, request)
		} else {
			observe(watches[0], next, response, request)
		}
	}), nil
}

// recorder notes the status. An interpreted type cannot offer Flush to Traefik, so it flushes streams itself.
type recorder struct {
	inner   http.ResponseWriter
	note    func(status int, header http.Header)
	streams bool
}

func (r *recorder) Header() http.Header {
	return r.inner.Header()
}

func (r *recorder) WriteHeader(status int) {
	header := r.inner.Header()
	if status >= http.StatusOK {
		r.note(status, header)
		r.streams = header.Get("Content-Length") == ""
	}
	r.inner.WriteHeader(status)
	r.flush()
}

func (r *recorder) Write(data []byte) (int, error) {
	written, err := r.inner.Write(data)
	r.flush()
	return written, err
}

func (r *recorder) flush() {
	if r.streams {
		_ = http.NewResponseController(r.inner).Flush()
	}
}

func observe(watch Watch, next http.Handler, response http.ResponseWriter, request *http.Request) {
	// Traefik keeps this header only from trusted proxies, and has not added the connection's address yet.
	hops := strings.Split(request.Header.Get("X-Forwarded-For"), ",")
	visitor := strings.TrimSpace(hops[len(hops)-1])
	if visitor == "" {
		visitor = request.Header.Get("X-Real-Ip")
	}
	path, server := request.URL.Path, ""
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { server = info.Conn.RemoteAddr().String() }}
	note := func(status int, header http.Header) {
		if side := sideOf(watch, server); side != "" {
			record(side, "visitor "+visitor, path, status, header)
		}
	}
	var wrapped http.ResponseWriter = &recorder{inner: response, note: note}
	next.ServeHTTP(wrapped, request.WithContext(httptrace.WithClientTrace(request.Context(), trace)))
}

// sideOf returns the name of a server's tally.
func sideOf(watch Watch, server string) string {
	for _, address := range watch.New {
		if address == server {
			return watch.Key + " new"
		}
	}
	for _, address := range watch.Old {
		if address == server {
			return watch.Key + " old"
		}
	}
	return ""
}

func record(side, visitor, path string, status int, header http.Header) {
	now := time.Now()
	lock.Lock()
	defer lock.Unlock()
	if tallies[side] == nil {
		tallies[side] = &tally{visitors: map[string]map[string]*outcome{}}
	}
	counts := tallies[side]
	counts.latest = now
	isMaintenance := status == http.StatusServiceUnavailable && header.Get("Retry-After") != ""
	isFull := visitor != gateway && counts.visitors[visitor] == nil && len(counts.visitors) >= visitorsMax
	if status/100 == 4 || isMaintenance || isFull {
		return
	}
	if counts.visitors[visitor] == nil {
		counts.visitors[visitor] = map[string]*outcome{}
	}
	paths := counts.visitors[visitor]
	if len(path) > 200 {
		path = path[:200]
	}
	if paths[path] == nil {
		if len(paths) >= pathsMax {
			return
		}
		paths[path] = &outcome{}
	}
	last := paths[path]
	last.at = now
	last.errors++
	if status < http.StatusInternalServerError {
		last.errors = 0
	}
}

// report returns a line with the key and the verdict of each update whose old members have responded. It also sends the
// gateway's own requests, and forgets what has ended.
func report(watches []Watch) string {
	lock.Lock()
	defer lock.Unlock()
	lines := ""
	current := map[string]*tally{}
	for _, watch := range watches {
		ask(watch, watch.Old)
		ask(watch, watch.New)
		before, after := tallies[watch.Key+" old"], tallies[watch.Key+" new"]
		isReported := current[watch.Key+" old"] != nil
		current[watch.Key+" old"] = before
		current[watch.Key+" new"] = after
		if before == nil || isReported {
			continue
		}
		lines += watch.Key + " " + verdict(before, after) + "\n"
	}
	tallies = current
	return lines
}

func verdict(before, after *tally) string {
	if old := summarize(before); old.failed > 0 && old.failed >= old.passed {
		return "passing"
	}
	if after == nil {
		return "undecided"
	}
	now := summarize(after)
	if now.failed-now.largestShare <= now.passed {
		return "passing"
	}
	if now.errors < errorsMin {
		return "undecided"
	}
	return "failing"
}

// ask requests the front page and one other path, so that there is evidence without visitors. The caller holds the lock.
func ask(watch Watch, servers []string) {
	if len(servers) == 0 {
		return
	}
	server := servers[len(servers)-1]
	for _, path := range []string{watch.Root, watch.Root + "robots.txt"} {
		name := watch.Host + server + path
		if !pending[name] {
			pending[name] = true
			go fetch(name, sideOf(watch, server), watch.Host, "http://"+server+path)
		}
	}
}

func fetch(name, side, host, url string) {
	if request, err := http.NewRequest(http.MethodGet, url, http.NoBody); err == nil {
		request.Host = host
		request.Header.Set("User-Agent", "muster-rollout-check")
		request.Header.Set("X-Forwarded-Host", host)
		request.Header.Set("X-Forwarded-Proto", "https")
		if response, err := client.RoundTrip(request); err == nil {
			_ = response.Body.Close()
			record(side, gateway, request.URL.Path, response.StatusCode, response.Header)
		}
	}
	lock.Lock()
	defer lock.Unlock()
	delete(pending, name)
}

// summary counts pairs of a visitor and a path, however many requests each has made.
type summary struct {
	failed, passed int
	errors         int
	// The most failed pairs that share one path or one visitor.
	largestShare int
}

// summarize also drops the outcomes that are too old.
func summarize(counts *tally) summary {
	total := summary{}
	shares := map[string]int{}
	for visitor, paths := range counts.visitors {
		for path, last := range paths {
			if counts.latest.Sub(last.at) > window {
				delete(paths, path)
			} else if last.errors == 0 {
				total.passed++
			} else {
				total.failed++
				total.errors += last.errors
				shares["path "+path]++
				shares[visitor]++
			}
		}
		if len(paths) == 0 {
			delete(counts.visitors, visitor)
		}
	}
	for cause, share := range shares {
		if cause != gateway && share > total.largestShare {
			total.largestShare = share
		}
	}
	return total
}
