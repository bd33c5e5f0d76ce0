// Uses etcd's services Lock, Election and Health with their generated clients. The output has no lease ids and no
// revisions, so it is the same for each correct server.
//
// usage: services calls|count ENDPOINT...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	election "go.etcd.io/etcd/server/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/etcdserver/api/v3lock/v3lockpb"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

const rounds, ttl, unknownID = 40, 600, 123456789

var ctx = context.Background()
var name = []byte("job")

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func failure[T any](_ T, err error) error { return err }

func connect(endpoint string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}}))
}

func grant(client *clientv3.Client) int64 { return int64(must(client.Grant(ctx, ttl)).ID) }

func awaitQueue(client *clientv3.Client, length int64) {
	for must(client.Get(ctx, "job/", clientv3.WithPrefix())).Count != length {
		time.Sleep(10 * time.Millisecond)
	}
}

func showLocks(client *clientv3.Client) {
	locks, lease, ended := lock.NewLockClient(client.ActiveConnection()), grant(client), make(chan error)
	take := func(ctx context.Context, lease int64) (*lock.LockResponse, error) {
		return locks.Lock(ctx, &lock.LockRequest{Name: name, Lease: lease})
	}
	unlock := func(key []byte) error { return failure(locks.Unlock(ctx, &lock.UnlockRequest{Key: key})) }
	held := must(take(ctx, lease))
	fmt.Println("key:", string(held.Key) == fmt.Sprintf("job/%x", lease))
	fmt.Println("again:", string(must(take(ctx, lease)).Key) == string(held.Key))
	fmt.Println("unknown lease:", failure(take(ctx, unknownID)))

	short, cancel := context.WithCancel(ctx)
	other := grant(client)
	go func() { ended <- failure(take(short, other)) }()
	awaitQueue(client, 2)
	must(client.Put(ctx, "later", "")) // etcd keeps the key if the call ends while the key is being written
	cancel()
	fmt.Println("canceled:", <-ended)
	awaitQueue(client, 1)
	fmt.Println("unlock:", unlock(held.Key), unlock(held.Key), unlock(nil))

	entry := must(client.Get(ctx, string(must(take(ctx, 0)).Key))).Kvs[0]
	fmt.Println("no lease:", must(client.TimeToLive(ctx, clientv3.LeaseID(entry.Lease))).GrantedTTL, unlock(entry.Key))
}

func showElections(client *clientv3.Client) {
	votes, asked := election.NewElectionClient(client.ActiveConnection()), &election.LeaderRequest{Name: name}
	campaign := func(lease int64, value string) (*election.CampaignResponse, error) {
		return votes.Campaign(ctx, &election.CampaignRequest{Name: name, Lease: lease, Value: []byte(value)})
	}
	proclaim := func(leader *election.LeaderKey) error {
		return failure(votes.Proclaim(ctx, &election.ProclaimRequest{Leader: leader, Value: []byte("proclaimed")}))
	}
	resign := func(leader *election.LeaderKey) error {
		return failure(votes.Resign(ctx, &election.ResignRequest{Leader: leader}))
	}
	fmt.Println("no leader:", failure(votes.Leader(ctx, asked)))
	fmt.Println("unknown lease:", failure(campaign(unknownID, "")))
	stream := must(votes.Observe(ctx, asked))
	observe := func() {
		kv := must(stream.Recv()).Kv
		fmt.Println("observed:", string(kv.Value), kv.Version)
	}
	first, won := must(campaign(grant(client), "first")).Leader, make(chan error)
	observe()
	kv := must(votes.Leader(ctx, asked)).Kv
	fmt.Println("leader:", string(first.Name), string(kv.Key) == string(first.Key), kv.CreateRevision == first.Rev,
		kv.Lease == first.Lease)
	go func() { won <- failure(campaign(grant(client), "second")) }()
	awaitQueue(client, 2)
	fmt.Println("proclaim:", proclaim(first))
	observe()
	fmt.Println("again:", must(campaign(first.Lease, "again")).Leader.Rev == first.Rev)
	observe()
	fmt.Println("resign:", resign(first), <-won)
	observe()
	for _, leader := range []*election.LeaderKey{first, nil, {}} {
		fmt.Println("not the leader:", proclaim(leader), resign(leader))
	}
}

func showNode(client *clientv3.Client) {
	probe := health.NewHealthClient(client.ActiveConnection())
	for _, service := range []string{"", "other"} {
		asked := &health.HealthCheckRequest{Service: service}
		answer, err := probe.Check(ctx, asked)
		fmt.Println("health:", answer.GetStatus(), err, must(must(probe.Watch(ctx, asked)).Recv()).Status)
	}
	leader := must(client.Status(ctx, client.Endpoints()[0])).Leader
	fmt.Println("move:", failure(client.MoveLeader(ctx, leader)), failure(client.MoveLeader(ctx, unknownID)))
}

// count increments a key without a condition: at each endpoint under the service's lock, and under concurrency.Mutex.
func count(endpoints []string) {
	var holders, overlaps int32
	var workers sync.WaitGroup
	work := func(client *clientv3.Client, take, release func()) {
		defer workers.Done()
		for i := 0; i < rounds; i++ {
			take()
			atomic.AddInt32(&overlaps, atomic.AddInt32(&holders, 1)-1)
			value := must(strconv.Atoi(string(must(client.Get(ctx, "count")).Kvs[0].Value)))
			must(client.Put(ctx, "count", strconv.Itoa(value+1)))
			atomic.AddInt32(&holders, -1)
			release()
		}
	}
	first := connect(endpoints[0])
	must(first.Put(ctx, "count", "0"))
	for _, endpoint := range endpoints {
		client := connect(endpoint)
		mutex := concurrency.NewLocker(must(concurrency.NewSession(client, concurrency.WithTTL(ttl))), string(name))
		locks, lease := lock.NewLockClient(client.ActiveConnection()), grant(client)
		var key []byte
		workers.Add(2)
		go work(client, mutex.Lock, mutex.Unlock)
		go work(client, func() { key = must(locks.Lock(ctx, &lock.LockRequest{Name: name, Lease: lease})).Key },
			func() { must(locks.Unlock(ctx, &lock.UnlockRequest{Key: key})) })
	}
	workers.Wait()
	fmt.Printf("%s increments, %d overlaps\n", must(first.Get(ctx, "count")).Kvs[0].Value, overlaps)
}

func main() {
	if os.Args[1] == "count" {
		count(os.Args[2:])
		return
	}
	client := connect(os.Args[2])
	showLocks(client)
	showElections(client)
	showNode(client)
}
