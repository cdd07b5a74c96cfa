// Command bench measures etcd and Latchkey side by side on the same work, and
// prints tables. docs/performance.md has its results, and docs/internals/benchmarks.md their commands.
//
//	go run ./bench                                  # official and failover, 10 pairs of 5 s runs
//	go run ./bench -scenario recipes,typed          # the other groups of scenarios
//	go run ./bench -scenario put64,cas64 -pairs 3   # some scenarios, quickly
//	go run ./bench -cloud                           # with 2 ms syncs, and a round trip of 1 ms between members
//	go run ./bench -scenario idle -duration 3s      # CPU time and memory without load
//	go run ./bench -scenario floor -duration 1s     # one write, lock and job beside bare replicated writes
//	go run ./bench -scenario puts300k -pairs 3      # memory after equal work
//	go run ./bench -scenario scale -pairs 1         # a million keys, leases and watches
//	go run ./bench -scenario put512 -rate 7000      # latency at a fixed rate of arrivals
//	go run ./bench -only etcd                       # one side alone
//	go run ./bench -scenario failover -trials 20    # kill -9 of the leader
//	go run ./bench -scenario hang,stop -trials 20   # SIGSTOP of the leader, and its planned stop
//	go run ./bench -scenario cut -trials 20         # the leader's packets to members are lost
//	go run ./bench -scenario stress -pairs 1        # a sweep of rates, mass expiry, a follower's return
//	go run ./bench -scenario h2load,soak -pairs 1   # a client in C; half an hour of load a side
//	go run ./bench -scenario clients -pairs 3       # Python and Node, beside the last release and Redis
//	go run ./bench -scenario large -size 400,4096   # an operator's tasks on stores of so many MiB
//	go run ./bench -scenario large -size 8448 -members 1
//	go run ./bench -scenario large -size 245 -value 256   # a million small keys
//
// # Scenarios
//
// Those of "official" and "shapes" use the official etcd client on both sides.
// Those of "typed" do the work of "official", on latchkey through this project's client, of
// which a program has one for all its goroutines; the official ones are as many as
// -conns says, on either side.
// Those of "recipes" put this project's recipes, over its client on latchkey,
// beside etcd's own recipe over the official client on etcd. Where etcd has no
// recipe that does the work, only latchkey has figures; pubfan100 has plain puts
// and watches in its place. job1 runs this project's queue on both sides.
//
// Those of "scale" have no rate: each fills a fresh cluster with one thing in
// large numbers and notes what a member then holds, five seconds later, and how
// long a member that was killed, or told to stop, is away. -scale 0.1 takes a
// tenth of the numbers. Those of "stress" and "batch", puts300k, jobs400k, sessions10k, h2load and soak have
// fresh clusters too, and heed -scale.
//
// Those of "rate" count the grants of a limiter whose limit is never reached. Those of
// "ratekeys" and "outbox" have fresh clusters and heed -scale, except that each load of
// outboxlatency lasts for -duration. Only "outbox" needs PostgreSQL, and starts its own server.
//
// A fault is seen by a client that writes 1,000 times a second, watches what it
// writes, and holds a lock.
//
// # Idle clusters
//
// The scenario "idle" runs first in a pair, wherever -scenario lists it. Five seconds after the
// start it notes the members' memory. It then measures their CPU time for -duration, and again
// with one lease that nobody renews; -json calls that run "idle-lease". No client is connected,
// and both clusters are measured in the same window.
//
// # The floor
//
// The floor is the time that three processes take which only replicate and sync one write after
// the other. The scenario "floor" measures it in each pair, and then runs these on both sides:
//
//	typed-put1  one commit
//	lock1       two: the acquisition and the release
//	job1        two: the enqueue and the worker's claim
//
// A side's distance from the floor is its median latency, divided by the floor's median in the
// same pair and by the commits.
//
// # Replacing jobs
//
// These scenarios use this project's client, also on etcd, have fresh clusters and heed -scale.
// Each fails unless every key ends with the job that was acknowledged last.
//
// Those of "replaceload" keep a backlog of ordinary jobs for 4 workers with 16 slots each. They count
// these jobs for twice -duration, and then for eight times -duration beside 1,000 replaces a second
// of random keys. The replaces then run alone for -duration, which is the time that -profile covers.
// At most 256 replaces are in flight, so read the ratio together with the rate that they have reached.
// The space of fences and cancel signals is counted as by Latchkey's quota, also on etcd.
//
// Those of "replacefull" fill a quota of 32 MiB with 10,000 reminders and ordinary jobs, and time the
// drain. On a second cluster, 1,000 calls a second begin seven times -duration before the workers.
// A tenth of them remove reminders, a tenth remove absent keys, and the others are replaces. A drain
// that takes over 45 s is an error. In those that end in "-absent", all calls remove absent keys.
// Only latchkey has figures. etcd has no quotas for prefixes, and a store of this size does not drain
// there even without calls: the drain's history raises the NOSPACE alarm, which etcd does not clear.
//
// Those of "replacetime" time 300 sequential replaces in each of three cases, or as many as fit into -duration:
//
//	old     the job was enqueued without Replace
//	recent  the key was just replaced
//	moved   the job was rescheduled
//
// # Lines
//
// "pushlines" runs latchkey queue push --lines on fresh clusters. -scale sets the number of lines.
//
// # Bulk operations
//
// Those of "bulkops" make one call of each kind that changes all items: jobs with unique keys, and the dead letters of a
// topic with a size limit. No worker runs during a call. The bytes are those of the caller's requests and responses.
//
// # Tenants
//
// Those of "tenants" use this project's client, also on etcd, and have fresh clusters. -scale sets their
// backlogs and starts, and -duration the window in which they count slots. The workers get half of
// -duration before that window. docs/internals/benchmarks.md has the method.
//
// # Large groups
//
// Those of "groups" run elections, semaphores, read-write locks and barriers with a number of callers, which -scale
// multiplies, and with ten times as many. They report bytes, requests and CPU time. docs/internals/benchmarks.md has the method.
//
// # Sizes
//
// Those of "sizes" run commands, console pages, routes of the agent and orders of its stream once at a usual
// size, and once at ten times it. Each is named after what is large, as in sizes-topics, and heeds -scale.
// sizetable.go has the rows. Only latchkey has figures, and the report shows the first pair.
//
// # Defragmentation
//
// "defrag", "defragsmall" and "defraglive" delete and compact 1 GiB, and defragment the leader beside
// a writer. -scale sets their sizes. docs/internals/benchmarks.md has the method.
//
// # Idle queues
//
// Those of "idlequeues" have fresh clusters and heed -scale. They count the requests, bytes and CPU time of a
// console without a visitor for -duration, and of two scrapes.
//
// # Python and Node
//
// Those of "clients" run the programs in the directory scripts, each time on fresh servers:
//
//	callers16    8,000 single jobs from 16 callers in one process
//	processes16  8,000 single jobs from 16 processes of one caller
//	lockalone    one caller takes and releases a lock 1,000 times
//	jobdelay     200 jobs, with a pause of 10 ms after each
//	bulk1000     one caller enqueues 20 times 1,000 jobs, which no worker takes
//
// They always have one member, and single jobs have one worker with 16 handlers. -scale multiplies the counts and the
// 16 callers, and -clients sets the callers. -languages selects from node, python and asyncio, and -sides from:
//
//	checkout  the agent and the clients of this checkout
//	release   those of the last release, with the same server; no bulk calls
//	rq        RQ on Redis: jobs and bulk calls, in python
//	celery    Celery on Redis: single jobs, in python
//	redis     redis-py's lock, in python and asyncio
//
// A ratio is the figure of checkout, divided by that of another side in the same pair.
// docs/internals/benchmarks.md has the method, and the packages that the last three sides need.
//
// # Large stores
//
// The scenario "large" runs once for each -size and side, one cluster at a time, with
// default settings but for the quota. It refuses a size that the free memory or disk
// cannot hold, and stops if memory runs out nevertheless. Its steps are:
//
//	fill     64 callers put values of 16,000 bytes, or as many of -value bytes as fit into that
//	restart  kill -9 of a follower, until it serves a linearizable read again
//	backup   a snapshot is read from the leader
//	hash     all members hash one revision, and must agree
//	compact  a tenth of the keys is deleted, and compacted physically
//	refill   that tenth is written again
//	replace  a follower is killed and removed; an empty learner joins and is promoted
//
// During each step and for a second after it, an official client of all voters writes
// 2 MiB/s and holds a lock. A write that fails is repeated, and its wait includes that.
// The lock is lost if the store no longer has it afterwards, or if its lease of 10 s
// was not renewed for that long. Memory is that of the largest member, sampled ten times
// a second. -logs keeps the members' logs, and -json has the time of each longest wait.
//
// The report says whether these requirements held: no lost lock, no election, no wait
// over a second, and at most one snapshot in a step; with several sizes, at most twelve
// times the time and memory for ten times the data. Only a failed step changes the exit code.
//
// A single member is not replaced. Its restart is an outage, of which the only
// requirement is that the store keeps the lock.
//
// # Method
//
// Both sides run three members with their default settings on this machine, on
// the same file system, with the same Go release and the same durability, and
// share its cores with the client; absolute figures therefore hold for this
// machine only and the ratios are what counts.
//
// A pair starts a fresh cluster of each kind, and runs every scenario on both,
// one after the other; the side that goes first alternates from scenario to
// scenario and from pair to pair. Only one cluster is loaded at a time; what
// the other one costs while it idles is a row of its own. The reported ratio is
// the median over the pairs of latchkey/etcd, with its 95 % bootstrap interval:
// noise that lasts longer than a pair cancels out.
//
// Rates count the operations that were answered in the measured window, which
// begins after a warm-up. Latency is that of every operation of all windows,
// merged, never averaged. "CPU us/op" is the user and system time of the three
// server processes in the window over the operations of the window: it is the
// steadiest figure on a machine that other programs share.
//
// A second table, of the first pair, has the time of each process, and what the
// members' own metrics say: allocations, and syncs of the log. A batch is one sync
// of the member that has most. If the cores that members and client use add up to
// those of the machine, the client's share limits the rate.
//
// The memory at the end of a pair covers all its scenarios, in which the faster side
// has done more operations. The report gives their numbers, and warns if they differ.
// To compare memory, run puts300k, which makes the same puts on both sides, or one
// scenario with a -rate that both sides reach.
package main
