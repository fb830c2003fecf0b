// Keeps a number of requests to etcd's API under way, as `zraft bench` does with zraft, and prints requests per second, the
// median in milliseconds, and what 99 of 100 took less than.
//
//	etcd_load -endpoint 127.0.0.1:2379 -operation put -in-flight 256 -seconds 1
//
// It uses etcd's own client, or with -json a connection of HTTP/1.1 for each request that is under way.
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

func main() {
	endpoint := flag.String("endpoint", "127.0.0.1:2379", "the leader")
	operation := flag.String("operation", "put", "put or get")
	inFlight := flag.Int("in-flight", 1, "requests at a time")
	seconds := flag.Float64("seconds", 1, "how long")
	size := flag.Int("value-bytes", 256, "size of a value")
	asJSON := flag.Bool("json", false, "send JSON in place of gRPC")
	flag.Parse()
	value := strings.Repeat("v", *size)

	var connections []*clientv3.Client
	for i := 0; i < (*inFlight+requestsPerConnection-1)/requestsPerConnection; i++ {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, DialTimeout: 5 * time.Second})
		check(err)
		_, err = client.Get(context.Background(), "ready")
		check(err)
		connections = append(connections, client)
	}

	web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *inFlight}}
	took := make([][]time.Duration, *inFlight)
	var all sync.WaitGroup
	began := time.Now()
	until := began.Add(time.Duration(*seconds * float64(time.Second)))
	for worker := range took {
		all.Add(1)
		go func(worker int) {
			defer all.Done()
			client := connections[worker%len(connections)]
			for number := worker; time.Now().Before(until); number += *inFlight {
				key := fmt.Sprintf("zraft-bench/%04d", number%1000)
				start := time.Now()
				var err error
				if *asJSON && *operation == "put" {
					err = post(web, *endpoint, "put", map[string][]byte{"key": []byte(key), "value": []byte(value)})
				} else if *asJSON {
					err = post(web, *endpoint, "range", map[string][]byte{"key": []byte(key)})
				} else if *operation == "put" {
					_, err = client.Put(context.Background(), key, value)
				} else {
					_, err = client.Get(context.Background(), key)
				}
				check(err)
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

func post(web *http.Client, endpoint, method string, request map[string][]byte) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	answer, err := web.Post("http://"+endpoint+"/v3/kv/"+method, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return err
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
