package listener

import (
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
)

// A refused connection is kept for one request, whose error names the limit: gRPC clients show no text that a
// server sends outside a call.
const (
	// tooMany begins the text of a refusal. Package client knows it.
	tooMany = "latchkey: too many connections"
	// refusingMax limits these connections. Further ones are closed at once.
	refusingMax = 32
	// refusalDelay withholds the greeting, so that a gRPC client with several endpoints uses the others meanwhile, and
	// none reconnects in a tight loop.
	refusalDelay = 500 * time.Millisecond
	// refusalTimeout is how long such a connection is kept at most.
	refusalTimeout = 3 * time.Second
)

// RefusalCode returns the code with which a call of a gRPC method is refused at a connection limit.
func RefusalCode(method string) codes.Code {
	if method == "/etcdserverpb.Watch/Watch" {
		return codes.Unavailable // etcd's client gives up its watches on other codes
	}
	return codes.ResourceExhausted // after Unavailable it would repeat a read until its deadline, and report only that
}

// refuse responds to a request with text, and ends its connection.
func refuse(w http.ResponseWriter, r *http.Request, isCall bool, text string) {
	w.Header().Set("Connection", "close")
	switch {
	case !isCall:
		http.Error(w, text, http.StatusServiceUnavailable)
	default:
		failCall(w, RefusalCode(r.URL.Path), text)
	}
}
