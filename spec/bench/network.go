// The clients of network.lua. Each process runs on one test host, and uses one node through etcd's Go client.
//
//	network [-ca FILE] [-span DURATION] [-callers N] [-number N] [-peer URL] COMMAND ADDRESS
//
// A command prints its results as lines with a name and a number. An unexpected error ends it with exit code 1.
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"flag"
	"fmt"
	"io"
	"log"
	mathrand "math/rand"
	"net"
	"os"
	"sort"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/version"
	v3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	warmUp     = 500 * time.Millisecond
	pauseMax   = 60 * time.Millisecond
	retryPause = 50 * time.Millisecond
	grace      = time.Minute // no command lasts longer than its span plus this time
)

var (
	ca      = flag.String("ca", "", "the CA's certificate; with it, the client uses TLS")
	span    = flag.Duration("span", time.Minute, "the duration of a measurement, or the limit of a wait")
	callers = flag.Int("callers", 1, "the number of concurrent callers")
	number  = flag.Int("number", 0, "bytes, seconds, writes per second or a log index, depending on the command")
	peer    = flag.String("peer", "", "the URL of a new member of etcd")
	address string
	ctx     context.Context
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

func connect() *v3.Client {
	config := v3.Config{Endpoints: []string{address}, Logger: zap.NewNop()}
	if *ca != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*ca)))
	}
	return must(v3.New(config))
}

// randomText returns a value. It is text, because binary values grow by a third in a snapshot of kvserver.
func randomText(count int) string {
	bytes := make([]byte, count)
	must(rand.Read(bytes))
	return base64.StdEncoding.EncodeToString(bytes)[:count]
}

func inParallel(count int, work func(i int)) {
	var group sync.WaitGroup
	group.Add(count)
	for i := 0; i < count; i++ {
		go func(i int) {
			defer group.Done()
			work(i)
		}(i)
	}
	group.Wait()
}

func printMedian(times []time.Duration) {
	if len(times) == 0 {
		log.Fatal("nothing was measured")
	}
	sort.Slice(times, func(a, b int) bool { return times[a] < times[b] })
	fmt.Println("ms", times[len(times)/2].Seconds()*1000)
}

// status waits until the node knows a leader and has applied the index -number. It prints nothing if the span is over
// first. Each attempt has a new client, because gRPC waits longer and longer before it connects again.
func status() {
	for start := time.Now(); time.Since(start) < *span; time.Sleep(retryPause) {
		c := connect()
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		r, err := c.Status(attempt, address)
		cancel()
		c.Close()
		if err == nil && r.Leader != 0 && r.RaftAppliedIndex >= uint64(*number) {
			fmt.Printf("term %d\nindex %d\ndb_bytes %d\n", r.RaftTerm, r.RaftIndex, r.DbSize)
			if r.Leader == r.Header.MemberId {
				fmt.Println("leads 1")
			}
			return
		}
	}
}

// latency prints the median time of a Put or a Get. The callers pause at random; otherwise they would fall into step
// with the batches of the server.
func latency(isPut bool) {
	c, value := connect(), randomText(256)
	must(c.Put(ctx, "read", value))
	var lock sync.Mutex
	var times []time.Duration
	from := time.Now().Add(warmUp)
	inParallel(*callers, func(i int) {
		for time.Since(from) < *span {
			time.Sleep(time.Duration(mathrand.Int63n(int64(pauseMax))))
			start := time.Now()
			if isPut {
				must(c.Put(ctx, fmt.Sprint("written/", i), value))
			} else if r := must(c.Get(ctx, "read")); len(r.Kvs) != 1 || string(r.Kvs[0].Value) != value {
				log.Fatal("a read has returned a wrong value")
			}
			if elapsed := time.Since(start); start.After(from) {
				lock.Lock()
				times = append(times, elapsed)
				lock.Unlock()
			}
		}
	})
	printMedian(times)
}

// stamp writes the current time, -number times per second at random moments. Then it deletes the key.
func stamp() {
	c := connect()
	must(c.Get(ctx, "stamp"))
	start := time.Now()
	inParallel(int(span.Seconds())**number, func(int) {
		time.Sleep(time.Until(start.Add(time.Duration(mathrand.Int63n(int64(*span))))))
		must(c.Put(ctx, "stamp", fmt.Sprint(time.Now().UnixNano())))
	})
	must(c.Delete(ctx, "stamp"))
}

// watch prints the median age of the events of stamp.
func watch() {
	var times []time.Duration
	c := connect()
	must(c.Get(ctx, "stamp")) // a follower may not yet have applied the deletion that ended the previous watch
	for r := range c.Watch(ctx, "stamp", v3.WithCreatedNotify()) {
		check(r.Err())
		if r.Created {
			fmt.Println("ready 1")
		}
		for _, event := range r.Events {
			if event.Type == v3.EventTypeDelete {
				fmt.Println("events", len(times))
				printMedian(times)
				return
			}
			times = append(times, time.Since(time.Unix(0, must(strconv.ParseInt(string(event.Kv.Value), 10, 64)))))
		}
	}
	log.Fatal("the watch has ended before the last event")
}

// fill writes -number bytes. Then it adds log entries that change nothing, because a leader keeps its last entries
// (5,000 in etcd), and would send those instead of a snapshot.
func fill() {
	const valueBytes, deleters, deletionsEach = 100000, 100, 65
	c := connect()
	for i := 0; i < *number/valueBytes; i++ {
		must(c.Put(ctx, fmt.Sprint("data/", i), randomText(valueBytes)))
	}
	inParallel(deleters, func(int) {
		for i := 0; i < deletionsEach; i++ {
			must(c.Delete(ctx, "missing"))
		}
	})
}

// addLearner announces a new member to etcd, which refuses this in the first seconds of a cluster.
func addLearner() {
	c := connect()
	for start := time.Now(); ; time.Sleep(retryPause) {
		if _, err := c.MemberAddAsLearner(ctx, []string{*peer}); err == nil || time.Since(start) > *span {
			check(err)
			return
		}
	}
}

// flood writes values of -number bytes, and counts the acknowledged ones. A failed write is repeated.
func flood() {
	c, value := connect(), randomText(*number)
	must(c.Get(ctx, "flood"))
	running, cancel := context.WithTimeout(ctx, *span)
	defer cancel()
	var acknowledged atomic.Int64
	inParallel(*callers, func(i int) {
		for running.Err() == nil {
			if _, err := c.Put(running, fmt.Sprint("flood/", i), value); err == nil {
				acknowledged.Add(1)
			} else {
				time.Sleep(retryPause)
			}
		}
	})
	fmt.Println("writes", acknowledged.Load())
}

// hold keeps a lease of -number seconds alive, until the client reports its loss.
func hold() {
	c := connect()
	renewals := must(c.KeepAlive(ctx, must(c.Grant(ctx, int64(*number))).ID))
	if <-renewals == nil {
		log.Fatal("the first renewal has failed")
	}
	fmt.Println("ready 1")
	for range renewals {
	}
	check(ctx.Err())
	fmt.Println("lost 1")
}

// send serves -number bytes over one plain TCP connection.
func send() {
	listener, data := must(net.Listen("tcp", address)), randomText(*number)
	fmt.Println("ready 1")
	connection := must(listener.Accept())
	must(io.WriteString(connection, data))
	check(connection.Close())
}

// receive downloads the bytes of send. It prints nothing if the span is over first.
func receive() {
	start := time.Now()
	connection := must(net.DialTimeout("tcp", address, *span))
	check(connection.SetDeadline(start.Add(*span)))
	if _, err := io.CopyN(io.Discard, connection, int64(*number)); !os.IsTimeout(err) {
		check(err)
		fmt.Println("seconds", time.Since(start).Seconds())
	}
}

var commands = map[string]func(){
	"status": status, "put": func() { latency(true) }, "get": func() { latency(false) }, "stamp": stamp, "watch": watch,
	"fill": fill, "add_learner": addLearner, "flood": flood, "hold": hold, "send": send, "receive": receive,
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if flag.NArg() != 2 || commands[flag.Arg(0)] == nil {
		log.Fatal("usage: network [OPTIONS] COMMAND ADDRESS")
	}
	address = flag.Arg(1)
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), *span+grace)
	defer cancel()
	fmt.Println("version", version.Version)
	commands[flag.Arg(0)]()
}
