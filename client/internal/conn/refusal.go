package conn

import (
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TextTooManyConnections begins the error of a member that is at a connection limit.
const TextTooManyConnections = "latchkey: too many connections"

// limitMemory is how long that error explains an endpoint's failures, unless it is repeated.
const limitMemory = 5 * time.Second

// limitRefusal is the error of a member at a connection limit. The member gives it to one request and disconnects, so the
// endpoint keeps it for the other requests, which see only a lost connection.
type limitRefusal struct {
	status *status.Status
	at     time.Time
}

// noteLimit learns from the result of an RPC whether the member is at a connection limit.
func (ep *Endpoint) noteLimit(err error) {
	if err == nil {
		ep.limit.Store(nil)
	} else if st := status.Convert(err); strings.HasPrefix(st.Message(), TextTooManyConnections) {
		ep.limit.Store(&limitRefusal{st, time.Now()})
	}
}

// atLimit returns the member's error if it has recently refused a connection, or nil.
func (ep *Endpoint) atLimit() *status.Status {
	if l := ep.limit.Load(); l != nil && time.Since(l.at) < limitMemory {
		return l.status
	}
	return nil
}

// errProxySize has gRPC's words for a size limit, by which package client knows that no retry helps.
var errProxySize = status.Error(codes.ResourceExhausted, "larger than max of a proxy (HTTP 413): raise its limit, which is client_max_body_size in nginx")

// exceedsProxySize reports whether a proxy has refused a request for its size. gRPC has no code for that.
func exceedsProxySize(err error) bool {
	return status.Code(err) == codes.Unknown && strings.Contains(status.Convert(err).Message(), "unexpected HTTP status code received from server: 413 ")
}
