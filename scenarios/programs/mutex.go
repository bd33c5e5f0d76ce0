// Mistake: the holder of etcd's concurrency.Mutex writes without checking, in the same step, that it still holds it.
// Fix: write in a transaction with the condition mutex.IsOwner().
//
// usage: mutex [--fixed] NAME...
// For each name, a goroutine with its own client adds 1 to the key "count".
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var fixed = flag.Bool("fixed", false, "write only while the lock is held")

// increment can be repeated after any error: a marker tells whether an earlier attempt has taken effect.
func increment(client *clientv3.Client, name string) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(5))
	if err != nil {
		return err
	}
	defer session.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	mutex := concurrency.NewMutex(session, "lock")
	if err := mutex.Lock(ctx); err != nil {
		return err
	}

	old, err := client.Get(ctx, "count")
	if err != nil {
		return err
	}
	count := 0
	if len(old.Kvs) > 0 {
		count, _ = strconv.Atoi(string(old.Kvs[0].Value))
	}
	marker, err := client.Get(ctx, "done/"+name)
	if err != nil || len(marker.Kvs) > 0 {
		return err
	}
	var fence []clientv3.Cmp
	if *fixed {
		fence = append(fence, mutex.IsOwner())
	}
	written, err := client.Txn(ctx).If(fence...).
		Then(clientv3.OpPut("count", strconv.Itoa(count+1)), clientv3.OpPut("done/"+name, "")).Commit()
	if err == nil && !written.Succeeded {
		return errors.New("the lock is lost")
	}
	return err
}

func main() {
	flag.Parse()
	var workers sync.WaitGroup
	for _, name := range flag.Args() {
		client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ",")})
		if err != nil {
			log.Fatal(err)
		}
		workers.Add(1)
		go func(name string) {
			defer workers.Done()
			for err := increment(client, name); err != nil; err = increment(client, name) {
				log.Printf("%s tries again: %v", name, err)
				time.Sleep(100 * time.Millisecond)
			}
		}(name)
	}
	workers.Wait()
}
