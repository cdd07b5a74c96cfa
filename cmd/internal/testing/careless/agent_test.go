//go:build integration

package careless

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"

	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/agent"
)

const agentToken = "secret"

// caller is a program that uses an agent, over connections in memory.
type caller struct {
	*process
	transport *http.Transport
}

// startAgent serves an agent for the process until stop is called.
func startAgent(p *process) (c *caller, stop func()) {
	a := agent.New(p.client, agent.Config{Token: agentToken})
	listener := bufconn.Listen(4 << 10)
	server := &http.Server{Handler: a}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it ends with Close
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	return &caller{p, &http.Transport{DialContext: dial, DisableKeepAlives: true}}, func() {
		_ = server.Close()
		serving.Wait()
		a.Shutdown(context.Background())
	}
}

func (c *caller) request(ctx context.Context, method, route, body string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://agent.invalid/v1/"+route, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+agentToken)
	res, err := c.transport.RoundTrip(req)
	if err == nil && res.StatusCode >= http.StatusMultipleChoices {
		_ = res.Body.Close()
		return nil, fmt.Errorf("%s: %s", route, res.Status)
	}
	return res, err
}

// agentItem is a job or message in a response.
type agentItem struct {
	Receipt, Data string
	Headers       map[string]string
}

func (c *caller) deliveryOf(item agentItem) *delivery {
	return &delivery{client: c.client, value: []byte(item.Data), header: item.Headers}
}

// work holds one job or message while h runs. A panic breaks the connection, as the caller's death does.
func (c *caller) work(ctx context.Context, route string, h handler) error {
	held, err := c.request(ctx, http.MethodPost, route, "")
	if err != nil {
		return err
	}
	defer held.Body.Close()
	var item agentItem
	if err := json.NewDecoder(held.Body).Decode(&item); err != nil {
		return err
	}
	verdict, cause := "complete/", ""
	if err := h(ctx, c.deliveryOf(item)); err != nil {
		verdict, cause = "fail/", fmt.Sprint(err)
	}
	res, err := c.request(ctx, http.MethodPost, verdict+item.Receipt, cause)
	if err != nil {
		return err
	}
	return res.Body.Close()
}

func askAgent(route string) func(context.Context, *process, handler) error {
	return func(ctx context.Context, p *process, h handler) error {
		c, stop := startAgent(p)
		defer stop()
		for {
			if err := c.work(ctx, route, h); err != nil {
				return err
			}
		}
	}
}

func subscribeAtAgent(ctx context.Context, p *process, h handler) error {
	c, stop := startAgent(p)
	defer stop()
	res, err := c.request(ctx, http.MethodGet, "subscribe/"+name+"?from=earliest", "")
	if err != nil {
		return err
	}
	defer res.Body.Close()
	lines := bufio.NewScanner(res.Body)
	for lines.Scan() {
		var item agentItem
		data, ok := strings.CutPrefix(lines.Text(), "data:")
		if ok && json.Unmarshal([]byte(data), &item) == nil && item.Data != "" {
			_ = h(ctx, c.deliveryOf(item)) // a subscription has no result
		}
	}
	return lines.Err()
}
