// Two clients with Go's package leasing, which needs nested transactions and compares on intervals. They take turns to
// write a key, and each must then read the other's value instead of its cached one. The program ends some rounds after
// the file "killed" has appeared.
//
// usage: leasing ENDPOINT...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
)

const key, lastRounds = "app/count", 20

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

// insist repeats a call whose outcome is unknown.
func insist[T any](call func(context.Context) (T, error)) T {
	for attempt := 1; ; attempt++ {
		value, err := call(context.Background())
		if err == nil || attempt == 100 {
			return must(value, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func connect() clientv3.KV {
	kv, _, err := leasing.NewKV(must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:]})), "leasing/")
	return must(kv, err)
}

func main() {
	kvs := []clientv3.KV{connect(), connect()}
	for round, left := 0, lastRounds; left > 0; round++ {
		writer, reader, value := kvs[round%2], kvs[round/2%2], strconv.Itoa(round)
		if round%5 == 4 {
			insist(func(ctx context.Context) (*clientv3.DeleteResponse, error) {
				return writer.Delete(ctx, "app/", clientv3.WithPrefix())
			})
		}
		insist(func(ctx context.Context) (*clientv3.TxnResponse, error) {
			return writer.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), ">", -1)).Then(clientv3.OpPut(key, value)).Commit()
		})
		got := insist(func(ctx context.Context) (*clientv3.GetResponse, error) { return reader.Get(ctx, key) })
		if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
			log.Panicf("round %d has read %v", round, got.Kvs)
		}
		if round == lastRounds {
			fmt.Println("running")
		}
		if _, err := os.Stat("killed"); err == nil {
			left--
		}
	}
	fmt.Println("done")
}
