// Keeps a number of requests to etcd's API under way, as `zraft bench` does with zraft, and prints requests per second, the
// median in milliseconds, and what 99 of 100 took less than.
//
//	etcd_load -endpoint 127.0.0.1:2379 -operation put -in-flight 256 -seconds 1 < entries.json
//
// Its input is a list of objects with a key and a value, which it uses in turn. interfaces.py describes the operations.
// Over gRPC it uses etcd's own client. Otherwise each request that is under way has a connection of HTTP/1.1.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"sort"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
)

// requestsPerConnection is how many requests share a connection: with more, etcd's client is slower.
const requestsPerConnection = 16

var (
	endpoint  = flag.String("endpoint", "127.0.0.1:2379", "the leader")
	operation = flag.String("operation", "put", "get, put, list, count, txn or delete")
	inFlight  = flag.Int("in-flight", 1, "requests at a time")
	seconds   = flag.Float64("seconds", 1, "how long")
	encoding  = flag.String("encoding", "gRPC", "gRPC, JSON, or HTTP for zraft's /kv/KEY")
	web       = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 10000}}
)

type entry struct {
	Key, Value string
	worker     int
}
type object = map[string]any

// folder is the key up to its last slash, and root up to its first.
func (e entry) folder() string { return e.Key[:strings.LastIndex(e.Key, "/")+1] }
func (e entry) root() string   { return e.Key[:strings.Index(e.Key, "/")+1] }

// spare is a key that the store does not have, and that no other worker uses.
func (e entry) spare() string { return fmt.Sprintf("%d-%s", e.worker, e.Key) }

func main() {
	flag.Parse()
	var entries []entry
	check(json.NewDecoder(os.Stdin).Decode(&entries))

	var connections []*clientv3.Client
	for i := 0; i < (*inFlight+requestsPerConnection-1)/requestsPerConnection; i++ {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, DialTimeout: 5 * time.Second})
		check(err)
		must(client.Get(context.Background(), "ready"))
		connections = append(connections, client)
	}

	took := make([][]time.Duration, *inFlight)
	var all sync.WaitGroup
	began := time.Now()
	until := began.Add(time.Duration(*seconds * float64(time.Second)))
	for worker := range took {
		all.Add(1)
		go func(worker int) {
			defer all.Done()
			for number := worker; time.Now().Before(until); number += *inFlight {
				each := entries[number%len(entries)]
				each.worker = worker
				start := time.Now()
				switch *encoding {
				case "gRPC":
					overGRPC(connections[worker%len(connections)], each)
				case "JSON":
					overJSON(each)
				default:
					overHTTP(each)
				}
				took[worker] = append(took[worker], time.Since(start))
			}
		}(worker)
	}
	all.Wait()
	elapsed := time.Since(began)

	var ranked []time.Duration
	for _, each := range took {
		ranked = append(ranked, each...)
	}
	sort.Slice(ranked, func(a, b int) bool { return ranked[a] < ranked[b] })
	ms := func(at int) float64 { return ranked[at].Seconds() * 1000 }
	fmt.Println(float64(len(ranked))/elapsed.Seconds(), ms(len(ranked)/2), ms(len(ranked)*99/100))
}

func overGRPC(client *clientv3.Client, e entry) {
	all := context.Background()
	switch *operation {
	case "get":
		must(client.Get(all, e.Key))
	case "put":
		must(client.Put(all, e.Key, e.Value))
	case "list":
		must(client.Get(all, e.folder(), clientv3.WithPrefix()))
	case "count":
		must(client.Get(all, e.root(), clientv3.WithPrefix(), clientv3.WithCountOnly()))
	case "txn":
		exists := clientv3.Compare(clientv3.Version(e.Key), ">", 0)
		must(client.Txn(all).If(exists).Then(clientv3.OpGet(e.Key), clientv3.OpPut(e.Key, e.Value)).Commit())
	case "delete":
		must(client.Put(all, e.spare(), e.Value))
		must(client.Delete(all, e.spare()))
	default:
		check(fmt.Errorf("gRPC has no %s", *operation))
	}
}

func overJSON(e entry) {
	key, value := []byte(e.Key), []byte(e.Value)
	switch *operation {
	case "get":
		post("range", object{"key": key})
	case "put":
		post("put", object{"key": key, "value": value})
	case "list":
		post("range", under(e.folder()))
	case "count":
		request := under(e.root())
		request["count_only"] = true
		post("range", request)
	case "txn":
		post("txn", object{
			"compare": []object{{"key": key, "target": "VERSION", "result": "GREATER", "version": 0}},
			"success": []object{{"request_range": object{"key": key}}, {"request_put": object{"key": key, "value": value}}},
		})
	case "delete":
		post("put", object{"key": []byte(e.spare()), "value": value})
		post("deleterange", object{"key": []byte(e.spare())})
	default:
		check(fmt.Errorf("JSON has no %s", *operation))
	}
}

func overHTTP(e entry) {
	switch *operation {
	case "get":
		send("GET", "/kv/"+e.Key, nil)
	case "put":
		send("PUT", "/kv/"+e.Key, []byte(e.Value))
	case "delete":
		send("PUT", "/kv/"+e.spare(), []byte(e.Value))
		send("DELETE", "/kv/"+e.spare(), nil)
	default:
		check(fmt.Errorf("HTTP has no %s", *operation))
	}
}

func under(prefix string) object {
	return object{"key": []byte(prefix), "range_end": []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

func post(method string, request object) {
	body, err := json.Marshal(request)
	check(err)
	send("POST", "/v3/kv/"+method, body)
}

func send(method, path string, body []byte) {
	request, err := http.NewRequest(method, "http://"+*endpoint+path, bytes.NewReader(body))
	check(err)
	if method == "POST" {
		request.Header.Set("Content-Type", "application/json")
	}
	answer, err := web.Do(request)
	check(err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	check(err)
	if answer.StatusCode >= http.StatusMultipleChoices {
		check(fmt.Errorf("%s: %s", answer.Status, text))
	}
}

func must(_ any, err error) { check(err) }

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
