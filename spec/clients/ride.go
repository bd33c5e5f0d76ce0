// Puts a steady load on a cluster through etcd's Go client, and counts the harm that faults do to it.
// spec/support/ride.lua causes the faults, and sends these commands as lines. Each gets the answer "N JSON", where N
// counts the commands.
//
//	settle            waits until each client has written again, and its busy watches have seen this write
//	fault ADDRESS...  measures the rate before a fault. Sessions that renew at these nodes may be lost in it
//	recover           ends the fault, and waits for the former rate
//	finish            wakes the quiet watches and the waiters, and checks all keys and events
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"
)

const (
	clientCount    = 10
	watchesPerKind = 15 // each client has this many busy watches, and as many quiet ones
	longTTL        = 3600
	poll           = 20 * time.Millisecond
	prompt         = 250 * time.Millisecond // slower calls do not count for the rate
)

var (
	deadline = flag.Duration("deadline", 3*time.Second, "the deadline of a call")
	pace     = flag.Duration("pace", 40*time.Millisecond, "the time between two calls of a client")
	inFlight = flag.Int("in-flight", 1000, "the limit for the unanswered calls of a client")
	ttl      = flag.Int("ttl", 5, "the TTL of sessions, in seconds")
	contend  = flag.Bool("contend", true, "whether the clients pass a lock around")

	forever     = context.Background()
	promptCalls atomic.Int64

	mutex   sync.Mutex // guards the next two variables, and the changing fields of clients and watches
	counts  = map[string]int{}
	exposed []string // the addresses of the command "fault"
)

func locked(action func()) {
	mutex.Lock()
	defer mutex.Unlock()
	action()
}

func await(condition func() bool) {
	for done := false; ; time.Sleep(poll) {
		if locked(func() { done = condition() }); done {
			return
		}
	}
}

func count(name string) {
	locked(func() { counts[name]++ })
}

func harm(name string, cause any) {
	count(name)
	log.Printf("%s: %v", name, cause)
}

// call makes one call with a deadline, and returns whether it has succeeded.
func call(timeout time.Duration, action func(context.Context) error) bool {
	start := time.Now()
	ctx, cancel := context.WithTimeout(forever, timeout)
	defer cancel()
	err := action(ctx)
	took := time.Since(start)
	count("calls")
	switch {
	case err == nil && took < prompt:
		promptCalls.Add(1)
	case err != nil && timeout < *deadline && took > timeout-poll: // a server's timer can be early
		count("expired_hasty_calls")
	case err != nil:
		harm("failed_calls", fmt.Sprintf("%v, after %d of %d ms", err, took.Milliseconds(), timeout.Milliseconds()))
	}
	return err == nil
}

func insist(action func(context.Context) error) {
	for !call(*deadline, action) {
		time.Sleep(poll)
	}
}

// ---- keys and watches ----

type watch struct {
	revisions []int64
	ended     bool
}

// A folder is a prefix in which each key is written once, so a version above 1 is a doubled write.
type folder struct {
	client       *clientv3.Client
	prefix       string
	keys         atomic.Int64
	acknowledged []string
	watches      [watchesPerKind]watch
}

func openFolder(client *clientv3.Client, prefix string) *folder {
	f := &folder{client: client, prefix: prefix}
	for i := range f.watches {
		go f.watches[i].follow(prefix, client.Watch(forever, prefix, clientv3.WithPrefix()))
	}
	return f
}

func (w *watch) follow(prefix string, responses clientv3.WatchChan) {
	var response clientv3.WatchResponse
	for response = range responses {
		for _, event := range response.Events {
			locked(func() { w.revisions = append(w.revisions, event.Kv.ModRevision) })
		}
	}
	harm("ended_watches", fmt.Sprint(prefix, " ", response.Err()))
	locked(func() { w.ended = true })
}

func (f *folder) put(ctx context.Context) error {
	key := fmt.Sprint(f.prefix, f.keys.Add(1))
	_, err := f.client.Put(ctx, key, "")
	if err == nil {
		locked(func() { f.acknowledged = append(f.acknowledged, key) })
	}
	return err
}

// settle writes a key, reads the folder, and waits until the watches have reached the newest key of this read.
func (f *folder) settle(limit int64) (read *clientv3.GetResponse) {
	insist(f.put)
	insist(func(ctx context.Context) (err error) {
		read, err = f.client.Get(ctx, f.prefix, append(clientv3.WithLastRev(), clientv3.WithLimit(limit))...)
		return err
	})
	for i := range f.watches {
		w := &f.watches[i]
		await(func() bool {
			return w.ended || len(w.revisions) > 0 && w.revisions[len(w.revisions)-1] >= read.Kvs[0].ModRevision
		})
	}
	return read
}

func (f *folder) check() {
	var acknowledged []string
	locked(func() { acknowledged = f.acknowledged })
	entries, exists, writes := f.settle(0).Kvs, map[string]bool{}, 0
	for _, entry := range entries {
		exists[string(entry.Key)] = true
		writes += int(entry.Version)
		if entry.Version > 1 {
			harm("doubled_writes", entry)
		}
	}
	for _, key := range acknowledged {
		if !exists[key] {
			harm("lost_writes", key)
		}
	}
	for i := range f.watches {
		var w watch
		locked(func() { w = f.watches[i] })
		events := sort.Search(len(w.revisions), func(at int) bool { return w.revisions[at] > entries[0].ModRevision })
		ascends := true
		for at := 1; at < len(w.revisions); at++ {
			ascends = ascends && w.revisions[at-1] < w.revisions[at]
		}
		if events == writes && ascends {
			count("complete_watches")
		} else if !w.ended {
			harm("wrong_watches", fmt.Sprintf("%s has %d of %d events; in order: %t", f.prefix, events, writes, ascends))
		}
	}
}

// ---- clients ----

type client struct {
	*clientv3.Client
	busy, quiet *folder
	renewsAt    string    // the node with the stream of renewals
	exposedAt   time.Time // when that node was last seen among the exposed ones
}

// write calls at a fixed rate, whether or not the cluster answers.
func (c *client) write() {
	slots, ballast := make(chan bool, *inFlight), strings.Repeat("x", 16384)
	for range time.Tick(*pace) {
		timeout, action := *deadline, c.busy.put
		switch rand.Intn(20) {
		case 0: // nodes take a snapshot only when the log has outgrown the keys
			action = func(ctx context.Context) error { _, err := c.Put(ctx, "ballast", ballast); return err }
		case 1, 2:
			action = func(ctx context.Context) error { _, err := c.Get(ctx, c.busy.prefix+"1"); return err }
		case 3, 4, 5, 6: // a hasty call, whose deadline may pass while the write commits
			timeout = time.Duration(1 + rand.Int63n(int64(prompt)))
		}
		slots <- true
		go func() {
			call(timeout, action)
			<-slots
		}()
	}
}

// ---- sessions ----

// The next four methods implement stats.Handler, which sees the node of each stream, and the causes of errors.
func (c *client) HandleRPC(_ context.Context, event stats.RPCStats) {
	if head, ok := event.(*stats.OutHeader); ok && strings.HasSuffix(head.FullMethod, "/LeaseKeepAlive") {
		locked(func() { c.renewsAt = head.RemoteAddr.String() })
	}
	if end, ok := event.(*stats.InTrailer); ok && len(end.Trailer["x-cause"]) > 0 {
		log.Print("X-Cause: ", end.Trailer["x-cause"][0])
	}
}
func (*client) HandleConn(context.Context, stats.ConnStats)                       {}
func (*client) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*client) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (c *client) session(seconds int) (session *concurrency.Session) {
	insist(func(ctx context.Context) error {
		lease, err := c.Grant(ctx, int64(seconds))
		if err == nil {
			session, err = concurrency.NewSession(c.Client, concurrency.WithLease(lease.ID))
		}
		return err
	})
	return session
}

func (c *client) keepSession(session *concurrency.Session) {
	for range time.Tick(prompt) {
		var node string
		locked(func() {
			node = c.renewsAt
			for _, address := range exposed {
				if address == node {
					c.exposedAt = time.Now()
				}
			}
		})
		select {
		case <-session.Done():
			if time.Since(c.exposedAt) < time.Duration(*ttl)*time.Second {
				count("lost_exposed_sessions")
			} else {
				harm("lost_sessions", node)
			}
			session = c.session(*ttl)
		default:
		}
	}
}

// ---- locks ----

// A noticingWatcher sets the flag in the context of a watch. This shows that Mutex.Lock has begun to wait.
type noticingWatcher struct{ clientv3.Watcher }
type waitsKey struct{}

func (w noticingWatcher) Watch(ctx context.Context, key string, options ...clientv3.OpOption) clientv3.WatchChan {
	if waits, ok := ctx.Value(waitsKey{}).(*atomic.Bool); ok {
		waits.Store(true)
	}
	return w.Watcher.Watch(ctx, key, options...)
}

func acquire(session *concurrency.Session, name string, waits *atomic.Bool) *concurrency.Mutex {
	for lock := concurrency.NewMutex(session, name); ; time.Sleep(poll) {
		if err := lock.Lock(context.WithValue(forever, waitsKey{}, waits)); err == nil {
			return lock
		} else if waits.Swap(false) {
			harm("ended_waits", fmt.Sprint(name, " ", err))
		} else {
			harm("failed_calls", err)
		}
	}
}

func (c *client) passLock() {
	for session := c.session(longTTL); ; count("lock_turns") {
		lock := acquire(session, "busy-lock", new(atomic.Bool))
		time.Sleep(*pace)
		if call(*deadline, lock.Unlock) {
			continue
		}
		// A paused node may still apply this deletion, so the next turn needs another key.
		session.Orphan()
		insist(func(ctx context.Context) error {
			_, err := c.Revoke(ctx, session.Lease())
			if err != nil && strings.HasSuffix(err.Error(), "lease not found") {
				return nil
			}
			return err
		})
		session = c.session(longTTL)
	}
}

// park takes a lock, and queues a waiter behind it. The returned function passes the lock to this waiter.
func (c *client) park(name string) func() {
	var waits, acquired atomic.Bool
	lock := acquire(c.session(longTTL), name, new(atomic.Bool))
	go func() {
		acquire(c.session(longTTL), name, &waits)
		acquired.Store(true)
	}()
	await(waits.Load)
	return func() {
		if acquired.Load() {
			harm("second_holders", name)
		}
		insist(lock.Unlock)
		await(acquired.Load)
		count("served_waiters")
	}
}

// ---- commands ----

// awaitRate returns the time until the first half second in which nine tenths of the former calls succeed.
func awaitRate(perSecond int64) time.Duration {
	const window = 500 * time.Millisecond
	start := time.Now()
	var times []time.Time
	var totals []int64
	for ; ; time.Sleep(poll) {
		times, totals = append(times, time.Now()), append(totals, promptCalls.Load())
		for ; len(times) > 0 && time.Since(times[0]) >= window; times, totals = times[1:], totals[1:] {
			if float64(promptCalls.Load()-totals[0])/time.Since(times[0]).Seconds() >= 0.9*float64(perSecond) {
				return times[0].Sub(start)
			}
		}
	}
}

func forEachClient(action func(int)) {
	var group sync.WaitGroup
	group.Add(clientCount)
	for i := 0; i < clientCount; i++ {
		go func(i int) {
			defer group.Done()
			action(i)
		}(i)
	}
	group.Wait()
}

func (c *client) start(number int) {
	var err error
	c.Client, err = clientv3.New(clientv3.Config{
		Endpoints:   flag.Args(),
		DialTimeout: time.Duration(*ttl) * time.Second, // this also limits the wait for the first renewal
		DialOptions: []grpc.DialOption{grpc.WithStatsHandler(c), grpc.WithNoProxy()},
	})
	if err != nil {
		log.Fatal(err)
	}
	c.Watcher = noticingWatcher{c.Watcher}
	c.busy = openFolder(c.Client, fmt.Sprintf("busy/%d/", number))
	c.quiet = openFolder(c.Client, fmt.Sprintf("quiet/%d/", number))
	c.quiet.settle(1)
	go c.keepSession(c.session(*ttl))
	go c.write()
	if *contend {
		go c.passLock()
	}
}

func main() {
	flag.Parse()
	log.SetFlags(0)
	log.SetPrefix("ride: ")
	var clients [clientCount]client
	var releases [clientCount]func()
	forEachClient(func(i int) {
		clients[i].start(i)
		releases[i] = clients[i].park(fmt.Sprint("quiet-lock", i))
	})
	var rate int64
	for number, input := 1, bufio.NewScanner(os.Stdin); input.Scan(); number++ {
		switch words := strings.Split(input.Text(), " "); words[0] {
		case "settle":
			forEachClient(func(i int) { clients[i].busy.settle(1) })
		case "fault":
			start, before := time.Now(), promptCalls.Load()
			time.Sleep(time.Second)
			rate = int64(float64(promptCalls.Load()-before) / time.Since(start).Seconds())
			locked(func() { exposed = words[1:] })
		case "recover":
			locked(func() { exposed = nil })
			took := int(awaitRate(rate).Milliseconds())
			locked(func() {
				if took >= counts["recovery_ms"] {
					counts["recovery_ms"] = took
				}
			})
		case "finish":
			var turns int
			locked(func() { turns = counts["lock_turns"] })
			await(func() bool { return !*contend || counts["lock_turns"] > turns+clientCount })
			forEachClient(func(i int) {
				releases[i]()
				clients[i].busy.check()
				clients[i].quiet.check()
			})
		default:
			log.Fatalf("unknown command %q", words[0])
		}
		fmt.Print(number, " ")
		locked(func() { json.NewEncoder(os.Stdout).Encode(counts) })
	}
}
