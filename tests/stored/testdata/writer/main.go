// Writer leaves unfinished work of every recipe in a data directory. make.sh builds it with the code of a release, and
// runs its stages in order, each as a process:
//
//	writer first DIR    writes, stops the member, and exits while its handlers run
//	writer second DIR   writes more, and exits while the member and its handlers run and it holds locks
//	writer pack DIR     derives the other files from that directory, and writes DIR.zip
//
// What differs from run to run, such as a job's ID, is stored for the tests in a key below "notes/".
package main

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"log"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/stored"
)

// delay is how long delayed jobs and retries wait. They are not due yet when the tests start.
const delay = 2 * time.Minute

const checkpoint = "killed/member/snap/db"

var (
	ctx = context.Background()
	// tagged has the second stage's steps from the files with build tags.
	tagged []func(*client.Client)
)

func main() {
	stages := map[string]func(){"first": first, "second": second, "pack": pack}
	if len(os.Args) != 3 || stages[os.Args[1]] == nil {
		log.Fatal("usage: writer first|second|pack DIR")
	}
	debug.SetTraceback("all")
	time.AfterFunc(45*time.Second, func() { panic("the stage has not ended within 45 s") })
	check(os.MkdirAll(os.Args[2], 0o700))
	check(os.Chdir(os.Args[2]))
	stages[os.Args[1]]()
}

func first() {
	member, c := start("killed")
	writePlainKeys(c, "checkpoint")
	addUser(c, "ann", client.Read)
	writeCounters(c)
	writeMail(c)
	writeOrders(c)
	fillCrashingQueue(c)
	fillCrashingTopic(c)
	holdJob(c)
	holdMessage(c)
	check(member.Stop(ctx))
	check(os.WriteFile("first.db", must(os.ReadFile(checkpoint)), 0o600))
}

// second does not call the member's Kill, which closes the WAL in order.
func second() {
	_, c := start("killed")
	writePackedJobs(c)
	holdJob(c)
	holdMessage(c)
	writePlainKeys(c, "wal")
	addUser(c, "bob", client.ReadWrite)
	writePausedQueue(c)
	writeCron(c)
	writeGroup(c)
	writeBarriers(c)
	holdLocks(c)
	register(c)
	for _, step := range tagged {
		step(c)
	}
	enableAuth(c)
}

func pack() {
	// A member writes a checkpoint every second. With the first stage's, a start replays all of the second from the WAL.
	check(os.Rename("first.db", checkpoint))
	check(os.CopyFS("stopped", os.DirFS("killed")))
	member, _ := start("stopped")
	c := member.Client()
	contents := must(stored.Read(ctx, c))
	check(os.WriteFile("contents.json", must(json.Marshal(contents)), 0o600))
	snapshot := must(os.Create("snapshot.db"))
	must(c.Snapshot(ctx, snapshot))
	check(snapshot.Close())
	if must(c.Get(ctx, "any")).Revision != contents.Revision {
		panic("a lease has expired while the contents were read")
	}
	check(member.Stop(ctx))
	must(server.Restore(server.RestoreConfig{Snapshot: "snapshot.db", DataDir: "restored"}))

	file := must(os.Create(must(os.Getwd()) + ".zip"))
	archive := zip.NewWriter(file)
	check(errors.Join(archive.AddFS(os.DirFS(".")), archive.Close(), file.Close()))
}

// start starts a member, and returns it with a client that its Stop does not close.
func start(dir string) (*server.Server, *client.Client) {
	clients, peers := listen(), listen()
	member := must(server.Start(ctx, server.Config{
		DataDir:          dir,
		Sockets:          server.Sockets{Client: clients, Peer: peers},
		ListenClientURLs: []string{"http://" + clients.Addr().String()},
		ListenPeerURLs:   []string{"http://" + peers.Addr().String()},
		Auth:             server.Auth{BcryptCost: 4},
	}))
	<-member.Ready()
	return member, must(client.New(client.Config{Endpoints: []string{clients.Addr().String()}}))
}

func listen() net.Listener { return must(net.Listen("tcp", "127.0.0.1:0")) }

// note stores a value for the tests.
func note(c *client.Client, name string, value any) {
	must(c.Put(ctx, "notes/"+name, must(json.Marshal(value))))
}

// await returns once done reports true.
func await(done func() bool) {
	for !done() {
		time.Sleep(10 * time.Millisecond)
	}
}

// awaitValue returns once a key below prefix has a value that contains text.
func awaitValue(c *client.Client, prefix, text string) {
	await(func() bool {
		kvs := must(c.Get(ctx, prefix, client.Prefix())).KVs
		return slices.ContainsFunc(kvs, func(kv client.KV) bool { return strings.Contains(string(kv.Value), text) })
	})
}

// runUntil runs a worker until done reports true, and then stops it in order.
func runUntil(run func(context.Context) error, done func() bool) {
	running, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- run(running) }()
	await(done)
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		check(err)
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
