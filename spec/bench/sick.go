// The clients of sick.lua. Each caller writes its own key and reads it back. The calls go to all nodes in turn, and do
// not avoid a node that is slow or fails.
//
//	sick [-api etcd|native|consul] [-span 2s] [-ca FILE -user NAME:SECRET] HOST:PORT...
//
// The program measures the healthy cluster, prints "awaiting the fault", and keeps calling. SIGUSR1 tells it that the
// fault is in effect. It then measures again, and prints a name and a number in each line.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	v3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	callers     = 8
	callTimeout = 2 * time.Second
	warmUpTime  = 500 * time.Millisecond
	onsetTime   = 2 * time.Second // for the cluster to notice the fault
)

// A reply has the value "" for a missing key, and the revision 0 if the response names none.
type reply struct {
	value    string
	revision int64
}

type store interface {
	put(ctx context.Context, key, value string) (reply, error)
	get(ctx context.Context, key string) (reply, error)
}

func must[T any](got T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return got
}

// ---- etcd's API ----

type etcdStore struct{ client *v3.Client }

func openEtcd(addresses []string, ca, user string) store {
	config := v3.Config{Endpoints: addresses, Logger: zap.NewNop(), DialTimeout: time.Minute}
	config.Username, config.Password, _ = strings.Cut(user, ":")
	if ca != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(ca)))
	}
	return etcdStore{must(v3.New(config))}
}

func (s etcdStore) put(ctx context.Context, key, value string) (reply, error) {
	r, err := s.client.Put(ctx, key, value)
	if err != nil {
		return reply{}, err
	}
	return reply{revision: r.Header.Revision}, nil
}

func (s etcdStore) get(ctx context.Context, key string) (reply, error) {
	r, err := s.client.Get(ctx, key)
	if err != nil || len(r.Kvs) == 0 {
		return reply{}, err
	}
	return reply{string(r.Kvs[0].Value), r.Header.Revision}, nil
}

// ---- the native API and Consul's ----

type httpStore struct {
	addresses        []string
	putPath, getPath string // %s stands for the key
	revisionHeader   string
	turn             atomic.Int64
}

var httpClient = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}

func (s *httpStore) send(ctx context.Context, method, path, body string) (reply, error) {
	url := "http://" + s.addresses[int(s.turn.Add(1))%len(s.addresses)] + path
	r, err := httpClient.Do(must(http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))))
	if err != nil {
		return reply{}, err
	}
	defer r.Body.Close()
	value, err := io.ReadAll(r.Body)
	if err != nil || method == "GET" && r.StatusCode == http.StatusNotFound {
		return reply{}, err
	}
	if r.StatusCode != http.StatusOK {
		return reply{}, fmt.Errorf("%s: %s", r.Status, value)
	}
	revision, _ := strconv.ParseInt(r.Header.Get(s.revisionHeader), 10, 64)
	return reply{string(value), revision}, nil
}

func (s *httpStore) put(ctx context.Context, key, value string) (reply, error) {
	return s.send(ctx, "PUT", fmt.Sprintf(s.putPath, key), value)
}

func (s *httpStore) get(ctx context.Context, key string) (reply, error) {
	return s.send(ctx, "GET", fmt.Sprintf(s.getPath, key), "")
}

// ---- the callers ----

// A phase counts the calls that begin during it.
type phase struct{ succeeded, failed atomic.Int64 }

var (
	warmUp, healthy, onset, sick, ending phase
	current                              atomic.Pointer[phase]
	wrongReads                           atomic.Int64
)

// measure makes this phase the current one for a time, and returns the seconds that have really passed.
func (p *phase) measure(span time.Duration, next *phase) float64 {
	start := time.Now()
	current.Store(p)
	time.Sleep(span)
	current.Store(next)
	return time.Since(start).Seconds()
}

func counted(call func(context.Context) (reply, error)) (reply, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	begunIn := current.Load()
	got, err := call(ctx)
	if err == nil {
		begunIn.succeeded.Add(1)
	} else if begunIn == &healthy {
		log.Fatal("a call to the healthy cluster has failed: ", err)
	} else {
		begunIn.failed.Add(1)
	}
	return got, err == nil
}

func runCaller(s store, caller int) {
	for round, failedPuts := 0, 0; current.Load() != &ending; round++ {
		// A failed write can take effect later, so the caller then moves on to another key.
		key, value := fmt.Sprintf("sick/%d/%d", caller, failedPuts), fmt.Sprintf("%0256d", round)
		written, ok := counted(func(ctx context.Context) (reply, error) { return s.put(ctx, key, value) })
		if !ok {
			failedPuts++
			continue
		}
		read, ok := counted(func(ctx context.Context) (reply, error) { return s.get(ctx, key) })
		if ok && (read.value != value || read.revision < written.revision) {
			wrongReads.Add(1)
		}
	}
}

func main() {
	log.SetFlags(0)
	api := flag.String("api", "etcd", "etcd, native or consul")
	span := flag.Duration("span", 2*time.Second, "the duration of each of the two measurements")
	ca := flag.String("ca", "", "for etcd's API: use TLS, and trust the authority in this file")
	user := flag.String("user", "", "for etcd's API: NAME:SECRET of a token")
	flag.Parse()
	var s store
	switch addresses := flag.Args(); *api {
	case "etcd":
		s = openEtcd(addresses, *ca, *user)
	case "native":
		s = &httpStore{addresses: addresses, putPath: "/kv/%s?raw", getPath: "/kv/%s?raw", revisionHeader: "X-Raft-Index"}
	case "consul":
		s = &httpStore{addresses: addresses, putPath: "/v1/kv/%s", getPath: "/v1/kv/%s?raw"}
	default:
		log.Fatal("-api: expected etcd, native or consul")
	}
	fault := make(chan os.Signal, 1)
	signal.Notify(fault, syscall.SIGUSR1)

	current.Store(&warmUp)
	var group sync.WaitGroup
	for caller := 0; caller < callers; caller++ {
		group.Add(1)
		go func(caller int) {
			defer group.Done()
			runCaller(s, caller)
		}(caller)
	}
	time.Sleep(warmUpTime)
	healthySeconds := healthy.measure(*span, &onset)
	time.Sleep(warmUpTime) // the last healthy calls must not meet the fault
	fmt.Println("awaiting the fault")
	<-fault
	time.Sleep(onsetTime)
	sickSeconds := sick.measure(*span, &ending)
	group.Wait()

	fmt.Println("healthy_rate", float64(healthy.succeeded.Load())/healthySeconds)
	fmt.Println("sick_rate", float64(sick.succeeded.Load())/sickSeconds)
	fmt.Println("failed", sick.failed.Load())
	fmt.Println("failed_at_onset", onset.failed.Load())
	fmt.Println("wrong", wrongReads.Load())
}
