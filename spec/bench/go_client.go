// Measures what programs do with a coordination store, through etcd's own Go client with its default options.
//
//	go_client LEADER=PID,FOLLOWER=PID,... DURATION WORKLOAD...
//
// It prints the version of the client, and then the name and the result of each workload. A failed call ends it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"go.etcd.io/etcd/api/version"
	v3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const root = "/bench/"

type result struct {
	figure    float64 // calls per second, or milliseconds
	cpuMicros float64 // of all servers, per call; the preparation of a workload does not count
}

var (
	ctx              context.Context
	all              []string
	leader, follower string
	pids             []int
	span             time.Duration
	opened           []*v3.Client
	value            = strings.Repeat("v", 256)
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](got T, err error) T {
	check(err)
	return got
}

// serverMicros returns the CPU time of all servers. /proc counts in steps of 10 ms, too coarse for a few calls.
func serverMicros() (sum float64) {
	for _, pid := range pids {
		var used syscall.Timespec
		clock := ^pid<<3 | 2 // the result of clock_getcpuclockid(3)
		_, _, errno := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&used)), 0)
		if errno != 0 {
			log.Fatalf("cannot read the CPU time of process %d: %v", pid, errno)
		}
		sum += float64(used.Nano()) / 1000
	}
	return sum
}

func connect(endpoints ...string) *v3.Client {
	c := must(v3.New(v3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
	must(c.Get(ctx, root))
	opened = append(opened, c)
	return c
}

// rate repeats the step in each worker, and returns the steps per second.
func rate(workers int, step func(worker, round int) error) result {
	var done atomic.Int64
	var group sync.WaitGroup
	cpu, start := serverMicros(), time.Now()
	for w := 0; w < workers; w++ {
		group.Add(1)
		go func(w int) {
			defer group.Done()
			for i := 0; time.Since(start) < span; i++ {
				check(step(w, i))
				done.Add(1)
			}
		}(w)
	}
	group.Wait()
	steps := float64(done.Load())
	return result{steps / time.Since(start).Seconds(), (serverMicros() - cpu) / steps}
}

// median returns the milliseconds of a step on a cluster that is otherwise idle.
func median(rounds int, step func()) result {
	times, cpu := make([]float64, rounds), serverMicros()
	for i := range times {
		time.Sleep(time.Duration(3+i%7) * time.Millisecond)
		start := time.Now()
		step()
		times[i] = time.Since(start).Seconds() * 1000
	}
	sort.Float64s(times)
	return result{times[rounds/2], (serverMicros() - cpu) / float64(rounds)}
}

func put(workers int, value string, endpoints ...string) result {
	c := connect(endpoints...)
	return rate(workers, func(w, i int) error {
		_, err := c.Put(ctx, fmt.Sprint(root, "put/", w, "/", i%8), value)
		return err
	})
}

func get(workers int) result {
	c := connect(all...)
	must(c.Put(ctx, root+"get", value))
	return rate(workers, func(int, int) error { _, err := c.Get(ctx, root+"get"); return err })
}

// watch measures from the start of a Put until the last watcher has its event.
func watch(endpoint string, watchers int) result {
	writer, c := connect(leader), connect(endpoint)
	var channels []v3.WatchChan
	for i := 0; i < watchers; i++ {
		channels = append(channels, c.Watch(ctx, root+"watched", v3.WithCreatedNotify()))
		<-channels[i]
	}
	return median(31, func() {
		revision := must(writer.Put(ctx, root+"watched", value)).Header.Revision
		for _, channel := range channels {
			if r := <-channel; len(r.Events) != 1 || r.Events[0].Kv.ModRevision != revision {
				log.Fatalf("expected the event of revision %d, got %d events (error: %v)", revision, len(r.Events), r.Err())
			}
		}
	})
}

// lock counts how often three programs, one at each node, hand a lock over. Each holds it for a millisecond.
func lock() result {
	var mutexes []*concurrency.Mutex
	for _, endpoint := range all {
		mutexes = append(mutexes, concurrency.NewMutex(must(concurrency.NewSession(connect(endpoint))), root+"lock"))
	}
	return rate(len(all), func(w, _ int) error {
		if err := mutexes[w].Lock(ctx); err != nil {
			return err
		}
		time.Sleep(time.Millisecond)
		return mutexes[w].Unlock(ctx)
	})
}

func keepalive() result {
	c := connect(all...)
	var leases []v3.LeaseID
	for i := 0; i < 16; i++ {
		leases = append(leases, must(c.Grant(ctx, 10)).ID)
	}
	return rate(len(leases), func(w, _ int) error { _, err := c.KeepAliveOnce(ctx, leases[w]); return err })
}

const leaseTTL = 10 // seconds

// keptLeases are 10,000 leases that the client keeps alive in 100 streams. It renews each after a third of its TTL.
type keptLeases struct {
	renewed, lost atomic.Int64
}

func keepLeases() *keptLeases {
	const holders, leasesEach = 100, 100
	var group sync.WaitGroup
	leases := &keptLeases{}
	for h := 0; h < holders; h++ {
		holder := connect(all[h%len(all)])
		group.Add(1)
		go func() {
			defer group.Done()
			for i := 0; i < leasesEach; i++ {
				go func(renewals <-chan *v3.LeaseKeepAliveResponse) {
					for range renewals {
						leases.renewed.Add(1)
					}
					leases.lost.Add(1)
				}(must(holder.KeepAlive(ctx, must(holder.Grant(ctx, leaseTTL)).ID)))
			}
		}()
	}
	group.Wait()
	return leases
}

func (leases *keptLeases) checkNoneLost() {
	if lost := leases.lost.Load(); lost > 0 {
		log.Fatalf("%d leases were lost", lost)
	}
}

// ordinaryRenewals returns the rate and the cost of the renewals of kept leases, on a cluster that does nothing else.
func ordinaryRenewals() result {
	leases := keepLeases()
	time.Sleep(time.Second) // the client sends the first renewal of a lease at once
	before, cpu, start := leases.renewed.Load(), serverMicros(), time.Now()
	time.Sleep((leaseTTL + 1) * time.Second)
	renewed := float64(leases.renewed.Load() - before)
	got := result{renewed / time.Since(start).Seconds(), (serverMicros() - cpu) / renewed}
	leases.checkNoneLost()
	return got
}

// besideLeases returns the p99 of one caller's Puts while leases are kept alive.
func besideLeases() result {
	writer, leases := connect(all...), keepLeases()
	var times []float64
	for begun := time.Now(); time.Since(begun) < (leaseTTL+1)*time.Second; {
		start := time.Now()
		must(writer.Put(ctx, root+"beside", value))
		times = append(times, time.Since(start).Seconds()*1000)
	}
	leases.checkNoneLost()
	sort.Float64s(times)
	return result{figure: times[len(times)*99/100]}
}

// update is the write of Kubernetes: compare the revision, then put 2 kB.
func update() result {
	c, revisions, object := connect(all...), make([]int64, 64), strings.Repeat(value, 8)
	return rate(len(revisions), func(w, _ int) error {
		key := root + "object/" + strconv.Itoa(w)
		r, err := c.Txn(ctx).If(v3.Compare(v3.ModRevision(key), "=", revisions[w])).
			Then(v3.OpPut(key, object)).Else(v3.OpGet(key)).Commit()
		if err == nil && !r.Succeeded {
			return fmt.Errorf("the comparison failed")
		} else if err == nil {
			revisions[w] = r.Header.Revision
		}
		return err
	})
}

// pages lists 50,000 keys at one revision, 500 at a time.
func pages() result {
	c, prefix := connect(all...), root+"list/"
	for i := 0; i < 500; i++ {
		var puts []v3.Op
		for j := 0; j < 100; j++ {
			puts = append(puts, v3.OpPut(fmt.Sprintf("%s%03d/%02d", prefix, i, j), value))
		}
		must(c.Txn(ctx).Then(puts...).Commit())
	}
	defer func() { must(c.Delete(ctx, prefix, v3.WithPrefix())) }()
	return median(3, func() {
		from, revision, count := prefix, must(c.Get(ctx, root)).Header.Revision, 0
		for more := true; more; {
			r := must(c.Get(ctx, from, v3.WithRange(v3.GetPrefixRangeEnd(prefix)), v3.WithLimit(500), v3.WithRev(revision)))
			from, more, count = string(r.Kvs[len(r.Kvs)-1].Key)+"\x00", r.More, count+len(r.Kvs)
		}
		if count != 50000 {
			log.Fatalf("expected 50000 keys, got %d", count)
		}
	})
}

// failover sends a signal to the leader, and measures the time until a write is acknowledged in a later term. Each
// attempt has a deadline, because a call that goes to the lost leader would otherwise wait for seconds.
func failover(signal syscall.Signal) result {
	c, term := connect(all...), uint64(0)
	for range all {
		term = must(c.Put(ctx, root+"failover", value)).Header.RaftTerm
	}
	start := time.Now()
	check(syscall.Kill(pids[0], signal))
	for {
		attempt, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		r, err := c.Put(attempt, root+"failover", value)
		cancel()
		if err == nil && r.Header.RaftTerm > term {
			return result{figure: time.Since(start).Seconds() * 1000}
		}
		check(ctx.Err())
		time.Sleep(2 * time.Millisecond)
	}
}

var workloads = map[string]func() result{
	"watch_at_leader":     func() result { return watch(leader, 1) },
	"watch_at_follower":   func() result { return watch(follower, 1) },
	"watch_1000":          func() result { return watch(follower, 1000) },
	"lock_handover":       lock,
	"put_1":               func() result { return put(1, value, all...) },
	"put_256":             func() result { return put(256, value, all...) },
	"put_256_at_leader":   func() result { return put(256, value, leader) },
	"put_256_at_follower": func() result { return put(256, value, follower) },
	"put_2000":            func() result { return put(2000, value, all...) },
	"get_1":               func() result { return get(1) },
	"get_256":             func() result { return get(256) },
	"update_64":           update,
	"keepalive_16":        keepalive,
	"pages_50000":         pages,
	"put_100kB":           func() result { return put(16, strings.Repeat(value, 400), all...) },
	"beside_leases":       besideLeases,
	"ordinary_renewals":   ordinaryRenewals,
	"sigkill":             func() result { return failover(syscall.SIGKILL) },
	"sigstop":             func() result { return failover(syscall.SIGSTOP) },
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 || !strings.Contains(os.Args[1], ",") {
		log.Fatal("usage: go_client LEADER=PID,FOLLOWER=PID,... DURATION WORKLOAD...")
	}
	for _, member := range strings.Split(os.Args[1], ",") {
		endpoint, pid, _ := strings.Cut(member, "=")
		all, pids = append(all, endpoint), append(pids, must(strconv.Atoi(pid)))
	}
	leader, follower, span = all[0], all[1], must(time.ParseDuration(os.Args[2]))
	fmt.Println("version", version.Version)
	for _, name := range os.Args[3:] {
		log.SetPrefix(name + ": ")
		if workloads[name] == nil {
			log.Fatal("unknown workload")
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.Background(), span+time.Minute)
		got := workloads[name]()
		fmt.Println(name, got.figure, got.cpuMicros)
		cancel()
		for _, c := range opened {
			c.Close()
		}
		opened = nil
	}
}
