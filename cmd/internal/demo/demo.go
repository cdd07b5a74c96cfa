// Package demo runs a three-member cluster in this process, with the programs of a
// made-up online shop that use most recipes. It gives the console something to show.
package demo

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
)

const (
	members = 3
	// patience limits how long starting and stopping may take.
	patience = 30 * time.Second
	// quota keeps a demo that is left running small.
	quota = 256 << 20
)

// Demo is a running cluster with its fleet.
type Demo struct {
	// Endpoints are the client addresses of the members.
	Endpoints []string

	dir     string
	members []*server.Server
	clients []*client.Client
	cancel  context.CancelFunc
	fleet   sync.WaitGroup
}

// Start starts the cluster in a temporary directory, and then the fleet. ctx limits only
// the start. The caller must call Stop.
func Start(ctx context.Context) (*Demo, error) {
	dir, err := os.MkdirTemp("", "latchkey-demo-")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	life, stop := context.WithCancel(context.Background())
	d := &Demo{dir: dir, cancel: stop}
	if err = d.startMembers(ctx); err == nil {
		err = d.startFleet(ctx, life)
	}
	if err != nil {
		return nil, errors.Join(err, d.Stop())
	}
	return d, nil
}

func (d *Demo) startMembers(ctx context.Context) error {
	// Every member needs the addresses of all, so the ports are bound first.
	var sockets []net.Listener
	defer func() {
		for _, unused := range sockets[2*len(d.members):] {
			_ = unused.Close()
		}
	}()
	for range 2 * members {
		socket, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		sockets = append(sockets, socket)
	}
	configs := make([]server.Config, members)
	var initial []string
	for i := range configs {
		conf := &configs[i]
		conf.Name, conf.QuotaBytes = fmt.Sprintf("node-%d", i+1), quota
		conf.DataDir = filepath.Join(d.dir, conf.Name)
		conf.Sockets.Client, conf.Sockets.Peer = sockets[2*i], sockets[2*i+1]
		conf.ListenClientURLs = []string{"http://" + conf.Sockets.Client.Addr().String()}
		conf.ListenPeerURLs = []string{"http://" + conf.Sockets.Peer.Addr().String()}
		initial = append(initial, conf.Name+"="+conf.ListenPeerURLs[0])
		d.Endpoints = append(d.Endpoints, conf.Sockets.Client.Addr().String())
	}
	for _, conf := range configs {
		conf.InitialCluster = strings.Join(initial, ",")
		m, err := server.Start(ctx, conf)
		if err != nil {
			return fmt.Errorf("start member %s: %w", conf.Name, err)
		}
		d.members = append(d.members, m)
	}
	for _, m := range d.members {
		select {
		case <-m.Ready():
		case <-m.Done():
			return fmt.Errorf("a member has stopped: %w", m.Err())
		case <-ctx.Done():
			return fmt.Errorf("wait for the cluster: %w", ctx.Err())
		}
	}
	return nil
}

// Stop ends the fleet and the members, and removes the directory.
func (d *Demo) Stop() error {
	d.cancel()
	// The data is about to be removed, so there is nothing to release, hand over or save.
	var closing sync.WaitGroup
	for _, c := range d.clients {
		closing.Go(func() { _ = c.Close() })
	}
	closing.Wait()
	d.fleet.Wait()
	for _, m := range d.members {
		m.Kill()
	}
	return os.RemoveAll(d.dir)
}
