package watchmux

import (
	"context"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// ProgressInterval is how often progress is requested, so that an idle watch can resume from a revision that is not
	// compacted yet.
	ProgressInterval = 30 * time.Second
	// SilentIntervals is how many such intervals without a response end a stream: nothing else reveals a member that
	// serves requests but not watches. The first request may be ignored (see rewindLocked), and a member may be busy.
	SilentIntervals = 4
	// SendErrorTimeout limits the wait for the reason of a failed Send, which gRPC gives to the receiver, if at all.
	SendErrorTimeout = time.Second
	// steadyStream is how long a stream must have lasted for the next one to be opened without a pause.
	steadyStream = time.Second
)

var (
	errSilent = status.Error(codes.Unavailable, "watch stream did not respond to its requests")
	errSend   = status.Error(codes.Unavailable, "watch stream is closed for sending")
)

// idSource says who chooses the watch ids on a stream.
type idSource uint8

const (
	idsUnknown  idSource = iota // no watch has been confirmed yet
	idsEchoed                   // the server uses the requested ones
	idsAssigned                 // the server ignores them, as etcd's gRPC proxy does
)

// streamState is what is known about the current stream. Mux.mu protects it.
type streamState[E any] struct {
	ids      idSource
	byID     map[int64]*Watch[E] // the attached watches
	creates  []create[E]         // without a response, in the order sent
	cancels  []int64             // to be sent
	progress progressState
	silent   int   // intervals that have ended since the last response
	oldest   int64 // the id of creates[0] when the last interval ended, or 0
}

// create is a create request that was sent. The watch may have been detached or sent again since.
type create[E any] struct {
	id    int64
	watch *Watch[E]
}

func newStreamState[E any]() streamState[E] { return streamState[E]{byID: make(map[int64]*Watch[E])} }

// run keeps a stream open until no watch is left.
func (m *Mux[E]) run() {
	ctx, cluster := m.cfg.Context, m.cfg.Cluster
	for failures := 0; ctx.Err() == nil; {
		if m.stopIfIdle() {
			return
		}
		member, err := cluster.Pick(ctx)
		if err != nil {
			break
		}
		start := time.Now()
		if err = m.serve(ctx, member); err == nil || ctx.Err() != nil {
			continue
		}
		if transient, refusal := member.Refusal(err); refusal != nil {
			// An established watch waits out a transient refusal, such as an expired token. A new one reports it.
			m.end(refusal, func(w *Watch[E]) bool { return !transient || !w.established })
			if !transient {
				continue
			}
		}
		member.Leave(err)
		if time.Since(start) >= steadyStream {
			failures = 0
		}
		if !cluster.Pause(ctx, failures) {
			break
		}
		failures++
	}
	m.end(ErrClosed, func(*Watch[E]) bool { return true })
}

// stopIfIdle marks the Mux as stopped if no watch is left, and reports whether it did.
func (m *Mux[E]) stopIfIdle() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.all) == 0 {
		m.running, m.ask = false, false
		m.resetLocked()
	}
	return !m.running
}

// resetLocked forgets the previous stream, and schedules all watches for the next.
func (m *Mux[E]) resetLocked() {
	m.stream, m.pending = newStreamState[E](), nil
	m.dropSparesLocked()
	for w := range m.all {
		w.state = detached
		m.pending = append(m.pending, w)
	}
}

// serve runs the watches on one stream. It returns why the stream failed, or nil if no watch is left or they must move.
func (m *Mux[E]) serve(ctx context.Context, member Member) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := member.Watch(ctx)
	if err != nil {
		return err
	}
	m.mu.Lock()
	m.resetLocked()
	m.mu.Unlock()
	ended := make(chan error, 1)
	var helpers sync.WaitGroup
	helpers.Go(func() { ended <- m.receive(stream) })
	ticker := time.NewTicker(ProgressInterval)
	defer func() {
		ticker.Stop()
		cancel()
		stream.Close()
		helpers.Wait()
	}()
	for {
		out := m.plan(m.cfg.Cluster.Seen())
		if out.idle {
			return nil
		}
		if out.proxied {
			m.limit(member.Name() + " assigns its own watch ids, as etcd grpc-proxy does, which ignores progress requests; connect to the members or through a TCP proxy")
		}
		if out.checkVersion {
			helpers.Go(func() { m.checkVersion(ctx, member) })
		}
		for _, req := range out.requests {
			if stream.Send(req) != nil {
				return sendError(ended)
			}
		}
		select {
		case <-m.wake:
		case <-m.moved:
			if !member.InUse() {
				return nil
			}
		case <-ticker.C:
			if !m.tick() {
				return errSilent
			}
		case err := <-ended:
			return err
		}
	}
}

// sendError returns why a Send has failed.
func sendError(ended <-chan error) error {
	timer := time.NewTimer(SendErrorTimeout)
	defer timer.Stop()
	select {
	case err := <-ended:
		return err
	case <-timer.C:
		return errSend
	}
}

// tick ends a ProgressInterval. It returns false if the server has stopped responding.
func (m *Mux[E]) tick() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.stream
	if s.ids == idsAssigned {
		// It gets no progress requests, so silence is normal. But one create without a response blocks all others.
		previous := s.oldest
		if s.oldest = 0; len(s.creates) > 0 {
			s.oldest = s.creates[0].id
		}
		return s.oldest == 0 || s.oldest != previous
	}
	m.ask = true
	s.silent++
	return s.silent < SilentIntervals
}

// plan is the work of one iteration of the send loop.
type plan struct {
	requests     []*pb.WatchRequest
	checkVersion bool // start checkVersion
	proxied      bool // the server has turned out to assign the ids
	idle         bool // there is no watch and no spare
}

// plan takes the requests that can be sent now. seen is the highest revision that is known to exist.
func (m *Mux[E]) plan(seen int64) plan {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.stream
	out := plan{proxied: s.ids == idsAssigned && s.progress.limitation == "", idle: len(m.all)+len(m.spares) == 0}
	ask := false
	if m.ask && s.ids == idsEchoed {
		ask, out.checkVersion = s.progress.request()
	}
	latest := int64(math.MaxInt64)
	if ask && s.progress.overdue && seen > 0 {
		latest = seen
		m.rewindLocked(latest)
	}
	for _, id := range s.cancels {
		req := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}
		out.requests = append(out.requests, &pb.WatchRequest{RequestUnion: req})
	}
	s.cancels = nil
	for len(m.pending) > 0 && (s.ids == idsEchoed || len(s.creates) == 0) {
		w := m.pending[0]
		m.pending[0], m.pending = nil, m.pending[1:]
		if _, live := m.all[w]; !live || w.state != detached || w.paused {
			continue
		}
		m.lastID++
		w.state, w.id, w.start = creating, m.lastID, min(w.next, latest)
		w.creation = creation{requestsBefore: s.progress.requests}
		s.creates = append(s.creates, create[E]{w.id, w})
		out.requests = append(out.requests, w.createRequest())
	}
	if ask {
		m.ask, s.progress.overdue = false, true
		s.progress.requests++
		req := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
		out.requests = append(out.requests, &pb.WatchRequest{RequestUnion: req})
	}
	return out
}

// rewindLocked detaches the watches that start after latest, so that they are created again from there. A server ignores
// progress requests while a watch starts in the future, which lasts until the next write. This is done only when a
// response is overdue, because etcd delays the events of a watch that starts in the past.
func (m *Mux[E]) rewindLocked(latest int64) {
	for _, w := range m.stream.byID {
		if w.start > latest {
			m.detachLocked(w)
			m.pending = append(m.pending, w)
		}
	}
}

// receive dispatches responses until the stream fails.
func (m *Mux[E]) receive(stream Stream) error {
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if !resp.Created || m.noteCreated(resp) {
			stream.Observe(resp)
		}
		if err := m.dispatch(resp); err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
	}
}

// noteCreated learns from the response to a create request who chooses the ids. It reports whether the header
// can be believed: when etcd's proxy confirms a watch by itself, it puts the watch's start there, which may be in the future.
func (m *Mux[E]) noteCreated(resp *pb.WatchResponse) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.stream
	if s.ids == idsUnknown && !resp.Canceled && len(s.creates) > 0 {
		if s.ids = idsAssigned; resp.WatchId == s.creates[0].id {
			s.ids = idsEchoed
		}
	}
	return s.ids != idsAssigned
}
