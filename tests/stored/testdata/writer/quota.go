//go:build v0.5.0

package main

import "github.com/latchkey-go/latchkey/client"

func init() { tagged = append(tagged, setQuota) }

func setQuota(c *client.Client) { check(c.SetQuota(ctx, "tenant/", 1<<20)) }
