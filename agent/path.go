package agent

import (
	"net/http"
	"net/url"
)

// pathHeader repeats a request's path from /v1/ on, percent-encoded. Proxies normalize paths, which can turn one name into
// another, but leave headers alone. It is not a parameter, because agents up to 0.5.0 would refuse that.
const pathHeader = "Latchkey-Path"

// checkPath refuses a request that has another route or name than its caller sent. The header is optional.
func checkPath(r *http.Request) error {
	for _, value := range r.Header.Values(pathHeader) {
		sent, err := url.PathUnescape(value)
		if err != nil {
			return errInvalid.errorf("header %s: %.200q must be a percent-encoded path: %w", pathHeader, value, err)
		}
		if sent != r.URL.Path {
			return errInvalid.errorf("the path %.200q has reached the agent as %.200q; check the agent's URL, and make any proxy "+
				"forward the path unchanged (in nginx, proxy_pass must have no path, not even a slash), or use another name",
				sent, r.URL.Path)
		}
	}
	return nil
}
