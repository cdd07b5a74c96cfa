// Package web serves what a member offers over plain HTTP: etcd's JSON gateway, health, version, metrics and debugging.
//
// # The gateway
//
// The generated handlers of etcd's API translate JSON to messages. They call the services in this process, by the way
// that calls from outside take, so authentication and limits are those of gRPC. The paths are /v3/..., and /v3beta/ and
// /v3alpha/ for old clients. Only POST is served, whatever its content type.
//
// An error's body is the union of what etcd's versions send: {"error":M,"message":M,"code":N}, since clients of either
// kind look for their field. An error on a stream has the fields of both as well. A stream is one JSON document a line,
// and each is flushed when it is there.
//
// A request of a stream that cannot be read ends that stream with InvalidArgument, after the responses to the requests
// before it. If there are none, the HTTP status is 400.
//
// # Access
//
// Without TLS, a browser's request under a foreign host name is refused, on every route: see hostCheck. A page of another
// origin gets no response, and changes nothing, unless the origin is listed. A certificate's common name is not a user
// here: while users are needed, the gateway refuses a client that presents one.
//
// The series that name users and prefixes are on a metrics listener. A client port serves them only to root.
//
// # Bounds
//
// A request's body is bounded, and so is what all bodies that are being read take together, the number of streams, and
// the time to send a body.
package web
