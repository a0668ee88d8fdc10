// Package cookies is a Traefik plugin that removes cookies from requests. Traefik can only remove the whole header.
package cookies

import (
	"context"
	"net/http"
	"strings"
)

// Config selects the cookies.
type Config struct {
	// Name is removed, and so is every name that continues it with an underscore.
	Name string
}

// CreateConfig returns the defaults.
func CreateConfig() *Config {
	return &Config{}
}

// New returns the handler.
func New(_ context.Context, next http.Handler, config *Config, _ string) (http.Handler, error) {
	return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		lines := request.Header.Values("Cookie")
		request.Header.Del("Cookie")
		for _, line := range lines {
			if rest := without(line, config.Name); rest != "" {
				request.Header.Add("Cookie", rest)
			}
		}
		next.ServeHTTP(response, request)
	}), nil
}

// without keeps the other cookies byte for byte. The parser of net/http would drop values that browsers send, such as JSON.
func without(line string, name string) string {
	if !strings.Contains(line, name) {
		return line
	}
	kept := []string{}
	for _, pair := range strings.Split(line, ";") {
		key := strings.TrimSpace(strings.SplitN(pair, "=", 2)[0])
		if key != name && !strings.HasPrefix(key, name+"_") {
			kept = append(kept, pair)
		}
	}
	return strings.TrimLeft(strings.Join(kept, ";"), " ")
}
