package agent

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (s *sidecar) batchStatus(query string) (status batchStatus) {
	s.t.Helper()
	require.NoError(s.t, json.NewDecoder(s.do(200, "GET batch-status/"+query, "").lines).Decode(&status))
	return status
}

// fill creates a batch with a job for each key, and returns its receipt.
func (s *sidecar) fill(query string, keys ...string) string {
	s.t.Helper()
	receipt := s.do(200, "POST batch/"+query, `{"to":"ada"}`).next().Receipt
	for _, key := range keys {
		s.do(204, "POST batch-add/q?attempts=1&batch="+receipt+"&key="+key, key)
	}
	return receipt
}

// finishJobs takes n jobs of the queue q, and calls the route with each.
func (s *sidecar) finishJobs(n int, route string) {
	s.t.Helper()
	for range n {
		s.do(204, "POST "+route+"/"+s.do(200, "POST take/q", "").next().Receipt, "")
	}
}

func TestBatchRunsItsFollowUp(t *testing.T) {
	for route, isSuccess := range map[string]bool{"complete": true, "fail": false} {
		t.Run(route, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				s := c.sidecar(Config{}).withoutPadding()
				p := s.connect()
				work := p.work("albums", 1, "query", "follow-up=true")
				receipt := s.fill("albums?id=holiday", "a", "b", "a")
				s.finishJobs(2, route)
				p.expectNothing(5 * time.Second)
				s.do(204, "POST seal/"+receipt, "")
				s.do(204, "POST seal/"+receipt, "")

				followUp := p.started()
				require.JSONEq(t, `{"to":"ada"}`, followUp.Item.Data)
				require.Equal(t, isSuccess, followUp.Item.Batch.Error == "")
				require.Equal(t, 2, followUp.Item.Batch.Succeeded+followUp.Item.Batch.Failed)
				require.Equal(t, followUp.Item.Batch, s.batchStatus("albums?id=holiday&wait=1h"))
				s.refused(errInvalid, "POST complete/"+followUp.Receipt+"?delay=1s", "")
				p.on(followUp.N, "complete")
				p.on(work, "release")
				p.done(work, 204)
				require.Empty(t, c.states("albums.done"))
				s.refused(errExists, "POST batch/albums?id=holiday", `{"to":"ada"}`)
			})
		})
	}
}

// Guarantee of agent: The same recipes.
func TestGoRunsTheFollowUpOfTheAgentsBatch(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		n := p.order("batch", "albums", "query", "id=holiday", "data", `"ada"`)
		jobs := []frame{{"key": "a", "data": "1"}, {"key": "b", "data": "2"}}
		p.call(204, "batch-add", "q", "query", "batch="+p.expect(eventHeld).Receipt, "jobs", jobs)
		p.on(n, "seal")
		p.done(n, 204)
		c.sidecar(Config{}).withoutPadding().finishJobs(2, "complete")

		set, err := batch.Open[string](t.Context(), c.c, "albums")
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var ended batch.Ended[string]
		follow := func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			ended = j.Value
			return nil
		}
		require.NoError(t, set.Run(ctx, batch.FollowUp[string]{OnSuccess: follow, OnFailure: follow}))
		require.Equal(t, "ada", ended.Data)
		require.Equal(t, 2, ended.Succeeded)
	})
}

// Guarantee of agent: Batches.
func TestBatchIsSealedOnlyWhenItsCallerHasAddedAllJobs(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		s.do(204, "POST release/"+s.fill("albums?id=x", "a"), "")

		p := s.connect()
		p.order("batch", "albums", "query", "id=x", "data", `{"to":"ada"}`)
		p.expect(eventHeld)
		p.disconnect()
		c.Elapse(time.Minute)

		receipt := s.fill("albums?id=x", "b")
		s.refused(errInvalid, "POST batch-add/q?key=a&batch="+receipt, "another value")
		s.refused(errInvalid, "POST complete/"+receipt, "")
		require.Contains(t, s.refused(errInvalid, "POST seal/"+receipt, "").Detail, "another value")
		require.False(t, s.batchStatus("albums?id=x").Sealed)
		s.refused(errInvalid, "POST batch/albums?id=x", `"other data"`)

		receipt = s.fill("albums?id=x", "a", "b", "c")
		s.do(204, "POST seal/"+receipt, "")
		s.refused(errConflict, "POST batch-add/q?key=d&batch="+receipt, "")
		status := s.batchStatus("albums?id=x&wait=1s")
		require.True(t, status.Sealed)
		require.Equal(t, 3, status.Pending)
		require.Empty(t, status.Error)
	})
}

func TestJobThatRunsAgainStartsItsBatchOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		s.do(201, "POST enqueue/nights", "")
		for _, key := range []string{"a", "b"} {
			job := s.do(200, "POST take/nights", "").next().Receipt
			s.do(204, "POST seal/"+s.fill("imports?id=x&job="+job, key), "")
			s.do(204, "POST fail/"+job, "")
		}
		require.Equal(t, 1, s.batchStatus("imports?id=x").Pending)
	})
}

func TestHandlerAddsToItsOwnBatch(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		s.do(204, "POST seal/"+s.fill("crawls?id=x", "a"), "")
		job := s.do(200, "POST take/q", "").next().Receipt
		s.refused(errInvalid, "POST batch-add/q?key=b&batch="+job, "")
		s.refused(errNoBatch, "POST batch-add/q?key=b&set=other&batch="+job, "")
		s.do(204, "POST batch-add/q?key=b&set=crawls&batch="+job, "")
		require.Equal(t, 2, s.batchStatus("crawls?id=x").Pending)
	})
}

func TestFollowUpStartsAStageThatALaterRunReplaces(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		first, err := batch.Open[any](t.Context(), c.c, "first")
		require.NoError(t, err)
		for range 2 {
			s.do(204, "POST seal/"+s.fill("first?id=x"), "")
			followUp := s.do(200, "POST take/first?follow-up=true", "").next().Receipt
			s.do(204, "POST seal/"+s.fill("second?id=x&job="+followUp), "")
			s.do(204, "POST complete/"+followUp, "")
			s.do(204, "POST complete/"+s.do(200, "POST take/second?follow-up=true", "").next().Receipt, "")
			require.NoError(t, first.Delete(t.Context(), "x"))
		}
	})
}

func TestBadBatchIsRefused(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		s.refused(errInvalid, "POST batch/albums", "")
		s.refused(errInvalid, "POST batch/albums?id=x", "no JSON")
		s.refused(errInvalid, "POST batch/albums?id=x&job="+s.do(200, "POST lock/a", "").next().Receipt, "")
		s.refused(errNoBatch, "GET batch-status/albums?id=x", "")
		s.refused(errInvalid, "POST batch-add/q?batch="+s.fill("albums?id=y"), "")
		s.refused(errNoBatch, "GET batch-status/albums?id=x&wait=1s", "")
	})
}

// Guarantee of agent: Batches.
func TestBatchIsNotSealedWithoutAJobThatTheAgentHasRefused(t *testing.T) {
	const adding = "POST batch-add/other?key=b&batch="
	for name, test := range map[string]struct {
		want   problemType
		refuse func(s *sidecar, receipt string)
	}{
		"parameter": {errInvalid, func(s *sidecar, receipt string) { s.refused(errInvalid, adding+receipt+"&delay=5", "") }},
		"size": {errTooLarge, func(s *sidecar, receipt string) {
			s.refused(errTooLarge, adding+receipt, strings.Repeat("x", bodyBytesMax+1))
		}},
		"outage": {errUnavailable, func(s *sidecar, receipt string) {
			s.cut(s.client.RequestTimeout() + time.Second)
			s.refused(errUnavailable, adding+receipt, "")
		}},
		"order": {errInvalid, func(s *sidecar, receipt string) {
			s.connect().call(400, "batch-add", "other", "query", "x=1&batch="+receipt, "jobs", []frame{{"key": "b"}})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				s := c.sidecar(Config{}).withoutPadding()
				receipt := s.fill("albums?id=x&ttl=1m", "a")
				test.refuse(s, receipt)
				c.Elapse(5 * time.Second)
				require.Contains(t, s.refused(test.want, "POST seal/"+receipt, "").Detail, `job "b" of queue "other"`)
				require.False(t, s.batchStatus("albums?id=x").Sealed)

				receipt = s.fill("albums?id=x&ttl=1m", "a")
				s.refused(errInvalid, adding+receipt+"&delay=5", "")
				s.do(204, adding+receipt, "")
				s.do(204, "POST seal/"+receipt, "")
			})
		})
	}
}

func TestStreamReportsAVerdictThatDoesNotSuitItsHold(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		n := p.order("batch", "albums", "query", "id=x")
		p.expect(eventHeld)
		p.on(n, "complete")
		require.Contains(t, p.done(n, 410).Body.Detail, "a batch is finished by seal")
	})
}

func TestFollowUpWorkerReportsThatItMayNotSweep(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		ctx, root := t.Context(), c.c
		s := c.sidecar(Config{}).withoutPadding()
		s.do(204, "POST release/"+s.fill("albums?id=x"), "")
		require.NoError(t, errors.Join(
			root.AddUser(ctx, "root", "secret"), root.GrantRole(ctx, "root", "root"), root.AddUser(ctx, "ann", "pw"), root.AddRole(ctx, "ann"),
			root.GrantPermission(ctx, "ann", client.Read, "", client.Prefix()),
			root.GrantPermission(ctx, "ann", client.ReadWrite, "q", client.Prefix()),
			root.GrantRole(ctx, "ann", "ann"), root.EnableAuth(ctx)))
		s = c.sidecarWith(client.Config{Username: "ann", Password: "pw"}, Config{})
		s.do(204, "POST take/albums.done?wait=1s", "")
		s.refused(errForbidden, "POST take/albums?follow-up=true&wait=30s", "")
	})
}

func TestBatchOfAJobThatTimesOutDuringTheSealIsLost(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		s.do(201, "POST enqueue/nights?timeout=2s", "")
		job := s.do(200, "POST take/nights", "").next().Receipt
		receipt := s.fill("imports?id=x&job="+job, "a")
		s.cut(3 * time.Second)
		require.Contains(t, s.refused(errLost, "POST seal/"+receipt, "").Detail, "time")
	})
}
