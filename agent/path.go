package agent

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// pathHeader repeats a request's path from /v1/ on, percent-encoded, and optionally its query. Proxies normalize paths, which
// can turn one name into another, but leave headers alone.
const pathHeader = "Latchkey-Path"

// checkPath refuses a request that has another route or name than its caller sent. The header is optional.
func checkPath(r *http.Request) error {
	for _, value := range r.Header.Values(pathHeader) {
		path, query, _ := strings.Cut(value, "?")
		sent, err := url.PathUnescape(path)
		if err != nil {
			return errInvalid.errorf("header %s: %.200q must be a percent-encoded path: %w", pathHeader, value, err)
		}
		if sent != r.URL.Path {
			return errInvalid.errorf("the path %.200q has reached the agent as %.200q; check the agent's URL, and make any proxy "+
				"forward the path unchanged (in nginx, proxy_pass must have no path, not even a slash), or use another name",
				sent, r.URL.Path)
		}
		if err := checkQuery(query, r.URL); err != nil {
			return err
		}
	}
	return nil
}

// checkQuery refuses a request if a parameter that was sent, such as a group's name, has not arrived unchanged.
func checkQuery(query string, received *url.URL) error {
	sent, err := url.ParseQuery(query)
	if err != nil {
		return errInvalid.errorf("header %s: %.200q must be a percent-encoded query: %w", pathHeader, query, err)
	}
	arrived := received.Query()
	for name, values := range sent {
		if !slices.Equal(values, arrived[name]) {
			return errInvalid.errorf("the query %.200q has reached the agent as %.200q; make the proxy forward the query unchanged",
				query, received.RawQuery)
		}
	}
	return nil
}
