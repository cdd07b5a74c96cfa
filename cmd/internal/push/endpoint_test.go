package push

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"pgregory.net/rapid"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/ports"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func serve(t *testing.T, h http.HandlerFunc) (*Endpoint, *httptest.Server) {
	s := &httptest.Server{Listener: memnet.Listen(t), Config: &http.Server{Handler: h}}
	s.Start()
	t.Cleanup(s.Close)
	return endpoint(t, s.URL), s
}

func endpoint(t *testing.T, url string) *Endpoint {
	e, err := New(url)
	require.NoError(t, err)
	e.SetDial(memnet.Dial) // it has no timeout
	t.Cleanup(e.Close)
	return e
}

func TestRequestIsACloudEvent(t *testing.T) {
	requests := make(chan *http.Request, 1)
	_, s := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Header.Set("Body", string(body))
		requests <- r
	})
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	require.NoError(t, endpoint(t, strings.Replace(s.URL, "//", "//ann:p%40ss@", 1)+"/jobs?a=b").Post(t.Context(), Event{
		Type: "latchkey.job", Source: "/queues/a b", ID: "7", Time: time.UnixMilli(1500), Attempt: 2, Key: "Euro € \"1%\"\xff",
		Header: map[string]string{"traceparent": trace, "tracestate": "a=b\r\nX: y", "Host": "other"}, Data: []byte(`{"to":"ada"}`),
	}))
	r := <-requests
	require.Equal(t, "POST /jobs?a=b", r.Method+" "+r.RequestURI)
	require.Equal(t, http.Header{
		"Ce-Specversion": {"1.0"}, "Ce-Type": {"latchkey.job"}, "Ce-Source": {"/queues/a%2520b"}, "Ce-Id": {"7"},
		"Ce-Time": {"1970-01-01T00:00:01.5Z"}, "Ce-Attempt": {"2"}, "Ce-Partitionkey": {"Euro%20%E2%82%AC%20%221%25%22%EF%BF%BD"},
		"Ce-Traceparent": {trace}, "Traceparent": {trace}, "Latchkey-Header-Tracestate": {"a=b%0D%0AX:%20y"}, "Latchkey-Header-Host": {"other"},
		"Authorization": {"Basic YW5uOnBAc3M="}, "User-Agent": {"latchkey"},
		"Content-Type": {"application/json"}, "Content-Length": {"12"}, "Body": {`{"to":"ada"}`},
	}, r.Header)
	require.Equal(t, "application/json", contentType([]byte("\ufeff{}")))
	require.Equal(t, "text/plain; charset=utf-8", contentType([]byte("hello")))
	require.Equal(t, "application/octet-stream", contentType([]byte("\"\xff\"")))
}

func TestAnyHeaderArrivesAndChangesNoOther(t *testing.T) {
	headers := make(chan http.Header, 1)
	e, _ := serve(t, func(_ http.ResponseWriter, r *http.Request) { headers <- r.Header })
	require.NoError(t, e.Post(t.Context(), Event{ID: "1"}))
	plain := <-headers
	text := rapid.OneOf(rapid.Map(rapid.SliceOf(rapid.Byte()), func(b []byte) string { return string(b) }),
		rapid.SampledFrom([]string{"Content-Length", "ce-id", "Connection", "Transfer-Encoding", "a\r\nb: c", " a ", ""}))
	rapid.Check(t, func(t *rapid.T) {
		name, value := text.Draw(t, "name"), text.Draw(t, "value")
		require.NoError(t, e.Post(t.Context(), Event{ID: "1", Header: map[string]string{name: value}}))
		got := <-headers
		require.Len(t, got, len(plain)+1)
		for key, values := range got {
			if !strings.HasPrefix(key, headerPrefix) {
				require.Equal(t, plain[key], values)
				continue
			}
			gotName, _ := url.PathUnescape(strings.TrimPrefix(key, headerPrefix))
			gotValue, _ := url.PathUnescape(values[0])
			require.True(t, strings.EqualFold(name, gotName), "%q arrived as %q", name, gotName)
			require.Equal(t, value, gotValue)
		}
	})
}

func TestResponses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const now = "Sun, 06 Nov 1994 08:49:37 GMT"
		for _, tc := range []struct {
			code       int
			retryAfter string
			want       time.Duration
		}{
			{429, "7", 7 * time.Second}, {503, "Sun, 06 Nov 1994 08:51:37 GMT", 2 * time.Minute}, {503, "Sunday, 06-Nov-94 08:49:47 GMT", 10 * time.Second},
			{429, "0", time.Second}, {429, "Sat, 05 Nov 1994 08:49:37 GMT", time.Second},
			{429, "99999999999999999999999", time.Hour}, {503, "Fri, 31 Dec 9999 23:59:59 GMT", time.Hour},
			{429, "", 0}, {503, "-5", 0}, {503, "NaN", 0}, {503, "soon", 0}, {500, "7", 0}, {422, "", 0}, {302, "", 0}, {307, "", 0},
		} {
			e, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/elsewhere" {
					w.Header()["Date"], w.Header()["Retry-After"], w.Header()["Location"] = []string{now}, []string{tc.retryAfter}, []string{"/elsewhere"}
					http.Error(w, "not now", tc.code)
				}
			})
			require.Equal(t, &StatusError{Code: tc.code, RetryAfter: tc.want, Body: "not now"}, e.Post(t.Context(), Event{}), tc)
		}
	})
}

func TestErrorPageOfAProxyGetsAdvice(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(http.StatusBadGateway)
		})
		err := e.Post(t.Context(), Event{})
		require.ErrorAs(t, err, new(*StatusError))
		require.ErrorContains(t, err, "503 and Retry-After")
	})
}

func TestEndlessResponsesEnd(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fast, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			for err := error(nil); err == nil; {
				_, err = io.WriteString(w, strings.Repeat("x", 4096))
			}
		})
		require.EqualError(t, fast.Post(t.Context(), Event{}), "HTTP 500 Internal Server Error: "+strings.Repeat("x", errorBodyMax))
		silent, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		})
		require.NoError(t, silent.Post(t.Context(), Event{}))
	})
}

func TestPostEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cause := errors.New("enough")
	e, _ := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel(cause)
		<-r.Context().Done()
	})
	require.Equal(t, cause, e.Post(ctx, Event{}))
}

// The handler closes a kept-alive connection at the moment when a request arrives on it, as one that restarts can.
func TestBrokenConnections(t *testing.T) {
	var crashed atomic.Bool // the next connection is refused
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				in := bufio.NewReader(conn)
				r, err := http.ReadRequest(in)
				if err == nil && r.Header.Get("Ce-Id") != "poison" {
					_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n")
					r, err = http.ReadRequest(in)
				}
				if err == nil && r.Header.Get("Ce-Id") == "poison" {
					crashed.Store(true)
				}
			}()
		}
	}()
	e := endpoint(t, "http://"+l.Addr().String())
	e.fresh.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if crashed.Swap(false) {
			return nil, errors.New("refused")
		}
		return e.dial(ctx, network, addr)
	}
	post := func(id string) error { return e.Post(t.Context(), Event{ID: id}) }

	require.NoError(t, post("keeps a connection"))
	require.NoError(t, post("meets a restart"))

	require.NoError(t, post("keeps a connection"))
	require.ErrorIs(t, post("poison"), ErrUnreachable, "it may have been a restart")
	require.NoError(t, post("keeps a connection"))
	require.ErrorContains(t, post("poison"), "no response from the handler", "the second time it is the event's fault")
}

func TestPortThatClosesAtOnceIsUnreachable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, closes := range []bool{false, true} {
			near, far := net.Pipe()
			e := endpoint(t, "http://handler.invalid")
			e.SetDial(func(context.Context, string) (net.Conn, error) { return near, nil })
			if closes {
				time.AfterFunc(probeSilence/2, func() { _ = far.Close() })
			}
			require.Equal(t, closes, errors.Is(e.Probe(t.Context()), ErrUnreachable))
		}
	})
}

func TestHangUpOfAPortThatClosesAtOnceIsNoFailureTheFirstTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e := endpoint(t, "http://handler.invalid")
		e.SetDial(func(context.Context, string) (net.Conn, error) {
			near, far := net.Pipe()
			return near, far.Close()
		})
		require.ErrorIs(t, e.Post(t.Context(), Event{ID: "a"}), ErrUnreachable)
		require.ErrorIs(t, e.Post(t.Context(), Event{ID: "b"}), ErrUnreachable)
		require.ErrorIs(t, e.Post(t.Context(), Event{ID: "a"}), errHungUp, "it may crash what is behind the port")
	})
}

func TestErrorsHaveNoSecrets(t *testing.T) {
	untrusted := httptest.NewUnstartedServer(nil)
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	for _, base := range []string{"http://" + ports.Addr(t), untrusted.URL} {
		e, err := New(strings.Replace(base, "//", "//secret:secret@", 1) + "/secret?secret")
		require.NoError(t, err)
		t.Cleanup(e.Close)
		for _, err := range []error{e.Post(t.Context(), Event{}), e.Probe(t.Context())} {
			require.ErrorIs(t, err, ErrUnreachable)
			require.NotContains(t, err.Error(), "secret")
		}
	}
	for _, bad := range []string{"", "secret:80", "ftp://secret@h", "http://u:secret/x@h", "http://secret@:80", "http://secret@h:0", "http://secret@h:65536"} {
		_, err := New(bad)
		require.Error(t, err, bad)
		require.NotContains(t, err.Error(), "secret")
	}
}
