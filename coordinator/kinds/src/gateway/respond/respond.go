// Package respond is a Traefik plugin that returns a fixed text, for which Traefik has no middleware.
package respond

import (
	"context"
	"net/http"
	"path"
)

// Config is the response.
type Config struct {
	Status int
	Body   string
	// Token puts the last path segment and a dot before the body, as an ACME HTTP-01 response needs.
	Token bool
}

// CreateConfig returns the defaults.
func CreateConfig() *Config {
	return &Config{Status: http.StatusOK}
}

// New returns the handler.
func New(_ context.Context, _ http.Handler, config *Config, _ string) (http.Handler, error) {
	return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		body := config.Body
		if config.Token {
			body = path.Base(request.URL.Path) + "." + body
		}
		response.Header().Set("Content-Type", "text/plain; charset=utf-8")
		response.Header().Set("X-Content-Type-Options", "nosniff")
		response.WriteHeader(config.Status)
		_, _ = response.Write([]byte(body))
	}), nil
}
