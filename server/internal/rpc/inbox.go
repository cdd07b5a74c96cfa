package rpc

import (
	"errors"
	"io"
	"sync"

	"google.golang.org/grpc"
)

// inbox holds the requests of a stream that were received ahead of its handler.
type inbox[R any] struct {
	requests chan *R // closed when no more come
	err      error   // why; nil if the client has nothing more to say. Set before requests is closed
}

// receive starts a goroutine that reads up to size requests ahead. It ends with the stream's context, which gRPC cancels
// when the handler returns.
func receive[R, S any](wg *sync.WaitGroup, stream grpc.BidiStreamingServer[R, S], size int) *inbox[R] {
	in := &inbox[R]{requests: make(chan *R, size)}
	wg.Go(func() {
		defer close(in.requests)
		for in.err == nil {
			r, err := stream.Recv()
			if err != nil {
				if !errors.Is(err, io.EOF) {
					in.err = err
				}
				return
			}
			select {
			case in.requests <- r:
			case <-stream.Context().Done():
				in.err = wireError(stream.Context().Err())
			}
		}
	})
	return in
}
