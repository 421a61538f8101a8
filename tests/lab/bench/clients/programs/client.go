// Clients of net/http, which keep their connections; usage and output as in tests/lab/bench/clients/programs/python.py.
package main

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

func get(client *http.Client, name string) string {
	reply, err := client.Get("https://" + name + "/")
	if err != nil {
		return ""
	}
	defer reply.Body.Close()
	body, _ := io.ReadAll(reply.Body)
	if reply.StatusCode != http.StatusOK {
		return ""
	}
	return strings.TrimSpace(string(body))
}

func play(name string, start time.Time, limit time.Duration) {
	// The default transport keeps 100 connections: each client has a copy of it.
	client := &http.Client{Timeout: limit, Transport: http.DefaultTransport.(*http.Transport).Clone()}
	time.Sleep(time.Until(start))
	for left := math.MaxInt; left > 0; left-- {
		region := get(client, name)
		pause := 3*time.Second - time.Since(start)%(3*time.Second)
		if region != "us-east" {
			left = 5 + 1
		}
		if region == "" {
			region = "-"
		}
		fmt.Printf("%s %s %.3f\n", name, region, float64(time.Now().UnixMilli())/1000)
		time.Sleep(pause)
	}
}

func main() {
	limit, _ := strconv.ParseFloat(os.Args[1], 64)
	lines, err := os.Open(os.Args[2])
	if err != nil {
		panic(err)
	}
	for {
		var name string
		var start float64
		if _, err := fmt.Fscan(lines, &name, &start); err != nil {
			break
		}
		go play(name, time.UnixMilli(int64(1000*start)), time.Duration(limit*float64(time.Second)))
	}
	time.Sleep(math.MaxInt64)
}
