package rpc

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

const (
	// DefaultWatchProgressInterval is how often idle watchers that asked for it are told how far they are.
	DefaultWatchProgressInterval = 10 * time.Minute
	// minWatchProgressInterval is the least such interval, as in etcd.
	minWatchProgressInterval = 100 * time.Millisecond
	// emptyStreamDelay is how long a stream stays open that has no watcher and cannot get one. It must end, because JSON
	// clients such as Patroni 3 ignore a cancellation. It must not end at once, because they watch again without a pause.
	emptyStreamDelay = time.Second
	// denialSpacing is the least time between two denials on a stream without watchers. If etcd's Go client gets the denial of
	// its last watch before it has closed the previous one, it deadlocks, and so does each later Watch and Close.
	denialSpacing = 20 * time.Millisecond
)

var (
	errNoWatcher = errors.New("no watcher is left")
	// errNoCreateRequest ends a stream that never requested a watcher. Opening it again would not help.
	errNoCreateRequest = status.Error(codes.InvalidArgument, "latchkey: the watch stream had no create_request")
)

// WatchBackend is the member as the watch service sees it.
type WatchBackend interface {
	Hub() *watch.Hub
	// FillHeader sets the cluster id, member id and term of a response header.
	FillHeader(h *pb.ResponseHeader)
	// Leaderless returns a channel that is closed once this member has known no leader for three election timeouts.
	// When there is a leader again, later calls return another channel.
	Leaderless() <-chan struct{}
	// Stopping returns a channel that is closed when the member begins to stop.
	Stopping() <-chan struct{}
}

// WatchConfig configures the watch service. Zero values are usable.
type WatchConfig struct {
	// RequestBytes is the limit on requests; a response is fragmented, where the client allows it, when it is larger
	// than that by half a MiB. Zero means DefaultRequestBytes.
	RequestBytes int
	// ProgressInterval is the time between progress reports to idle watchers; up to a tenth of it is added at random
	// for each stream, so that clients that came together do not hear together. Zero means
	// DefaultWatchProgressInterval; it is at least 100 ms.
	ProgressInterval time.Duration
	// Guard decides whether the caller may watch a range, and ends streams that a change of users and roles forbids; nil
	// permits everything.
	Guard *Guard
	// Decided, unless nil, is told whether a watch was let pass, or the error that refused it.
	Decided func(ctx context.Context, r *pb.WatchCreateRequest, err error)
	// FirstInLine, unless nil, is state.Machine.FirstInLine of a state that has all events that were published.
	FirstInLine func(prefix string) int64
	// Logger may be nil.
	Logger *slog.Logger
}

// Watch is etcd's watch service. The server that it is registered with must use admission.Codec.
type Watch struct {
	pb.UnimplementedWatchServer

	backend   WatchBackend
	config    WatchConfig
	receivers sync.WaitGroup
}

// NewWatch returns the watch service.
func NewWatch(b WatchBackend, c WatchConfig) *Watch {
	c.RequestBytes = cmp.Or(c.RequestBytes, DefaultRequestBytes)
	c.ProgressInterval = max(cmp.Or(c.ProgressInterval, DefaultWatchProgressInterval), minWatchProgressInterval)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return &Watch{backend: b, config: c}
}

// Wait returns when no goroutine of the service runs any more. Each stream has one that receives, beside the handler that
// sends; it ends when gRPC ends the stream, so Wait is for after grpc.Server.Stop.
func (w *Watch) Wait() { w.receivers.Wait() }

// Watch implements etcdserverpb.WatchServer.
func (w *Watch) Watch(rpc pb.Watch_WatchServer) error {
	ctx := rpc.Context()
	var leaderless <-chan struct{}
	if requiresLeader(ctx) {
		leaderless = w.backend.Leaderless()
	}
	stream := w.backend.Hub().NewStream()
	s := &watchStream{
		backend: w.backend,
		config:  &w.config,
		rights:  watchRights{guard: w.config.Guard, stream: stream},
		stream:  stream,
		call:    admission.StreamOf(ctx),
		sink: watchSink{
			rpc: rpc, backend: w.backend, fragmentBytes: w.config.RequestBytes + watchResponseOverhead,
			shared: sharesEvents(ctx), firstInLine: w.config.FirstInLine,
		},
	}
	s.sink.rights = &s.rights
	s.sink.call = s.call
	s.watchers = admission.NewWatchers(s.call)
	defer s.close()
	err := s.run(ctx, receive(&w.receivers, rpc, 0, func(r *pb.WatchRequest) *pb.WatchRequest { return r }), leaderless)
	if s.rights.revoked {
		// An idle watch would otherwise resume at its last event, which may have been compacted.
		_ = stream.ReportDelivered(&s.sink) // the stream ends either way
	}
	return err
}

// watchStream is one call of the service; owned by the handler's goroutine.
type watchStream struct {
	backend  WatchBackend
	config   *WatchConfig
	stream   *watch.Stream
	sink     watchSink
	ticker   *time.Ticker // nil until a watcher asks for progress
	rights   watchRights
	call     *admission.Stream // nil if nothing is counted
	watchers admission.Watchers
	denied   time.Time // when a watcher was last denied
	// requested is set once the client has requested a watcher, even one that was refused.
	requested bool
}

// run serves the stream until it ends, and returns why.
func (s *watchStream) run(ctx context.Context, in *inbox[*pb.WatchRequest], leaderless <-chan struct{}) error {
	always, stopping, requests := make(chan struct{}), s.backend.Stopping(), in.requests
	close(always)
	if err := s.rights.judge(ctx); err != nil {
		return err
	}
	var empty <-chan time.Time // nil while the stream has a watcher or can get one
	for more := false; ; {
		var again <-chan struct{}
		if more {
			again = always
		}
		var err error
		select {
		case request, open := <-requests:
			if open {
				err = s.handle(ctx, request)
			} else if requests = nil; in.err != nil {
				err = endOf(ctx, in.err)
			}
		case <-s.stream.Ready():
			more, err = s.step()
		case <-again:
			more, err = s.step()
		case <-s.rights.changed:
			err = s.rights.judge(ctx)
		case <-empty:
			err = s.emptyError()
		case <-s.ticks():
			s.stream.Tick()
		case <-ctx.Done():
			err = endOf(ctx, nil)
		case <-leaderless:
			err = wireError(rpcresult.ErrNoLeader)
		case <-stopping:
			err = wireError(rpcresult.ErrStopped)
		}
		if err != nil {
			return err
		}
		if empty == nil && requests == nil && s.stream.Len() == 0 {
			empty = time.After(emptyStreamDelay)
		}
		s.watchers.Shrink(s.stream.Len(), s.stream.Bytes())
	}
}

// emptyError returns the status of a stream that has no watcher and cannot get one.
func (s *watchStream) emptyError() error {
	if !s.requested {
		return errNoCreateRequest
	}
	return interrupted(errNoWatcher)
}

// endOf returns the status of a stream whose client left or whose receiver failed.
func endOf(ctx context.Context, err error) error {
	if ended := ctx.Err(); ended != nil {
		err = ended
	}
	if errors.Is(err, context.Canceled) {
		return rpctypes.ErrGRPCWatchCanceled
	}
	return wireError(err)
}

func (s *watchStream) ticks() <-chan time.Time {
	if s.ticker == nil {
		return nil
	}
	return s.ticker.C
}

func (s *watchStream) close() {
	s.stream.Close()
	s.watchers.Release()
	if s.ticker != nil {
		s.ticker.Stop()
	}
}

// step sends events. An error that is not the sink's is the archive's: the member is about to stop for it, and
// clients should go on elsewhere.
func (s *watchStream) step() (more bool, err error) {
	if err := s.call.BeginStep(s.stream.ReadsArchive()); err != nil {
		return false, err
	}
	defer s.call.EndStep()
	if err := s.rights.judgeIfChanged(s.sink.rpc); err != nil {
		return false, err
	}
	more, err = s.stream.Step(&s.sink)
	if err == nil || s.sink.err != nil {
		return more, err
	}
	s.config.Logger.Error("watch stream ended", "err", err)
	return false, status.Error(codes.Unavailable, "etcdserver: "+err.Error())
}

// handle carries out one request. What is no request is ignored, as etcd does.
func (s *watchStream) handle(ctx context.Context, request *pb.WatchRequest) error {
	// A watcher that is refused for a revoked token is lost, while an interrupted one is requested again.
	if err := s.rights.judgeIfChanged(s.sink.rpc); err != nil {
		return err
	}
	switch r := request.GetRequestUnion().(type) {
	case *pb.WatchRequest_CreateRequest:
		if r.CreateRequest != nil {
			s.requested = true
			return s.create(ctx, r.CreateRequest)
		}
	case *pb.WatchRequest_CancelRequest:
		if r.CancelRequest != nil && s.stream.Cancel(r.CancelRequest.GetWatchId()) {
			return s.sink.control(s.backend.Hub().Revision(), &pb.WatchResponse{
				WatchId: r.CancelRequest.GetWatchId(), Canceled: true,
			})
		}
	case *pb.WatchRequest_ProgressRequest:
		if r.ProgressRequest != nil {
			s.stream.RequestProgress()
		}
	}
	return nil
}

// create adds a watcher. A refusal is a response like any other, since clients match the responses to creations by
// their order.
func (s *watchStream) create(ctx context.Context, r *pb.WatchCreateRequest) error {
	key, end := r.GetKey(), r.GetRangeEnd()
	if len(key) == 0 {
		key = []byte{0}
	}
	if r.GetStartRevision() < 0 {
		return s.refuse(rpctypes.ErrCompacted.Error())
	}
	ctx = s.rights.creating(ctx)
	err := wireError(s.rights.permit(ctx, r))
	if s.config.Decided != nil {
		s.config.Decided(ctx, r, err)
	}
	if err != nil {
		return s.deny(err)
	}
	request := watch.Request{
		ID:       r.GetWatchId(),
		Range:    watch.Range{Start: string(key), End: string(end)},
		Start:    r.GetStartRevision(),
		PrevKV:   r.GetPrevKv(),
		Fragment: r.GetFragment(),
		Progress: r.GetProgressNotify(),
	}
	for _, f := range r.GetFilters() {
		request.NoPut = request.NoPut || f == pb.WatchCreateRequest_NOPUT
		request.NoDelete = request.NoDelete || f == pb.WatchCreateRequest_NODELETE
	}
	if !s.watchers.Add(request.Bytes()) {
		return s.refuse(createRefusal(watch.ErrTooManyWatchers))
	}
	id, revision, err := s.stream.Create(request)
	if errors.Is(err, watch.ErrTooManyWatchers) {
		s.watchers.NoteStreamLimit()
	}
	if err != nil {
		return s.refuse(createRefusal(err))
	}
	if s.ticker == nil && s.stream.Ticking() {
		interval := s.config.ProgressInterval
		s.ticker = time.NewTicker(interval + rand.N(interval/10))
	}
	return s.sink.control(revision, &pb.WatchResponse{WatchId: id, Created: true})
}

// refuse answers a creation that is not carried out.
func (s *watchStream) refuse(reason string) error {
	return s.sink.control(s.backend.Hub().Revision(), &pb.WatchResponse{
		WatchId: watch.AllWatchers, Created: true, Canceled: true, CancelReason: reason,
	})
}

// deny answers a creation that the Guard has not permitted. Clients compare the text.
func (s *watchStream) deny(reason error) error {
	if !deniesAccess(reason) { // the member could not catch up with the cluster, so it cannot tell
		return interrupted(reason)
	}
	if err := s.rights.judgeIfChanged(s.sink.rpc); err != nil { // it may have caught up with a revocation
		return err
	}
	if s.stream.Len() == 0 {
		time.Sleep(denialSpacing - time.Since(s.denied))
	}
	s.denied = time.Now()
	return s.refuse(reason.Error())
}

// createRefusal is etcd's text for an error of Stream.Create.
func createRefusal(err error) string {
	switch {
	case errors.Is(err, watch.ErrEmptyRange):
		return "mvcc: watcher range is empty"
	case errors.Is(err, watch.ErrDuplicateID):
		return "mvcc: duplicate watch ID provided on the WatchStream"
	default:
		return rpctypes.ErrTooManyRequests.Error()
	}
}
