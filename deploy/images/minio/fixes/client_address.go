// This file determines the client's address, which is the condition key aws:SourceIp. MinIO takes it from headers that any
// client can send. Here, only the forwarders that Muster lists (kinds/kind/forwarders.rs) can name another address.

package cmd

import (
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	consoleapi "github.com/minio/console/api"
)

const (
	forwardersFile     = "/muster/forwarders"
	forwardedForHeader = "X-Forwarded-For"
)

type forwarders struct {
	// The service's own proxies and servers.
	proxies []netip.Addr
	// Each gateway, with the ranges of its trusted proxies.
	gateways map[netip.Addr][]netip.Prefix
}

// readForwarders parses lines of the forms `proxy ADDRESS` and `gateway ADDRESS RANGE...`.
func readForwarders() (forwarders, error) {
	found := forwarders{gateways: map[netip.Addr][]netip.Prefix{}}
	text, err := os.ReadFile(forwardersFile)
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		address := parseAddress(words[1])
		switch words[0] {
		case "proxy":
			found.proxies = append(found.proxies, address)
		case "gateway":
			var ranges []netip.Prefix
			for _, word := range words[2:] {
				if prefix, err := netip.ParsePrefix(word); err == nil {
					ranges = append(ranges, prefix)
				}
			}
			found.gateways[address] = ranges
		}
	}
	return found, err
}

// clientAddress follows X-Forwarded-For backwards from the connection's peer, for as long as each hop is trusted. The result
// is invalid if the address is unknown.
func clientAddress(r *http.Request) netip.Addr {
	client, header := parseAddress(r.RemoteAddr), r.Header.Values(forwardedForHeader)
	if len(header) == 0 {
		return client
	}
	trusted, err := readForwarders()
	if err != nil {
		// The peer may be a gateway, whose address would make a visitor look internal.
		return netip.Addr{}
	}
	hops := strings.Split(strings.Join(header, ","), ",")
	follow := func() bool {
		if len(hops) == 0 {
			return false
		}
		client, hops = parseAddress(hops[len(hops)-1]), hops[:len(hops)-1]
		return client.IsValid()
	}
	for slices.Contains(trusted.proxies, client) && follow() {
	}
	if ranges, isGateway := trusted.gateways[client]; isGateway {
		for follow() && slices.ContainsFunc(ranges, func(prefix netip.Prefix) bool { return prefix.Contains(client) }) {
		}
	}
	return client
}

// parseAddress accepts an address with or without a port.
func parseAddress(text string) netip.Addr {
	text = strings.TrimSpace(text)
	address, _ := netip.ParseAddr(text)
	if withPort, err := netip.ParseAddrPort(text); err == nil {
		address = withPort.Addr()
	}
	return address.Unmap().WithZone("")
}

// initConsoleServer corrects the header for the web console, which repeats it in its own requests to the server.
func initConsoleServer() (*consoleapi.Server, error) {
	server, err := upstreamInitConsoleServer()
	if err != nil {
		return nil, err
	}
	next := server.GetHandler()
	server.SetHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if sharesNoObject(r) {
			http.Error(w, "This link does not lead to an object.", http.StatusForbidden)
			return
		}
		r.Header.Set(forwardedForHeader, clientAddress(r).String())
		next.ServeHTTP(w, r)
	}))
	return server, nil
}
