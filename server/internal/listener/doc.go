// Package listener takes clients' connections and hands them to grpc-go or to net/http.
//
//	net.Listener
//	  Gate     limits connections, in all and per host; does TLS handshakes within a deadline
//	  Server   reads a connection's first request to choose its server
//	    grpc.Server   HTTP/2 whose first request is gRPC, or that has sent none within a second
//	    http.Server   HTTP/1, and other HTTP/2
//
// The choice is made once for each connection, so a proxy must not mix gRPC and plain requests on one. A client that
// connects and sends nothing delays no other client.
//
// HTTP is served from the start. gRPC connections are held, without the server's greeting, until [Server.OpenGRPC].
package listener
