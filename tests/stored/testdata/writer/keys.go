package main

import (
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/counter"
)

// writePlainKeys writes keys with history, tombstones and leases, and compacts some of the history.
func writePlainKeys(c *client.Client, part string) {
	prefix := "plain/" + part + "/"
	var compactAt client.Revision
	for i := range 12 {
		put := must(c.Put(ctx, fmt.Sprint(prefix, i%3), []byte{0, 0xff, byte(i)}))
		if i%5 == 4 {
			must(c.Delete(ctx, prefix+"0", client.Range(prefix+"2")))
		}
		if i == 5 {
			compactAt = put.Revision
		}
	}
	must(c.Txn().If(client.Exists(prefix+"2")).Then(client.OpPut(prefix+"empty", nil), client.OpDelete(prefix+"2")).Commit(ctx))
	if part == "checkpoint" {
		check(c.Compact(ctx, compactAt))
	} else {
		check(c.Compact(ctx, must(c.GetOne(ctx, "plain/checkpoint/1")).ModRevision))
	}

	kept := must(c.Grant(ctx, 90*time.Second))
	must(c.Put(ctx, "leased/"+part, []byte("kept"), client.WithLease(kept.ID)))
	revoked := must(c.Grant(ctx, time.Hour))
	must(c.Put(ctx, prefix+"revoked", nil, client.WithLease(revoked.ID)))
	check(c.Revoke(ctx, revoked.ID))
}

// addUser adds a user with a role of the same name, which has access to "plain/".
func addUser(c *client.Client, name string, access client.Access) {
	check(c.AddRole(ctx, name))
	check(c.GrantPermission(ctx, name, access, "plain/", client.Prefix()))
	check(c.AddUser(ctx, name, name+"-password"))
	check(c.GrantRole(ctx, name, name))
}

func enableAuth(c *client.Client) {
	check(c.AddUser(ctx, "root", "root-password"))
	check(c.GrantRole(ctx, "root", "root"))
	check(c.EnableAuth(ctx))
}

func writeCounters(c *client.Client) {
	must(counter.NewInt64(c, "visits").Add(ctx, 41))
	must(counter.NewSequence(c, "invoices", 10).Next(ctx))
}
