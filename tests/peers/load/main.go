// load drives the REST API of a cluster (ipfs-cluster's or one that speaks the same) and prints rates and latencies.
// usage: load pin URL CLIENTS SECONDS [SEED]       distinct CIDs, POST /pins/CID, one line of figures
//
//	load pinn URL CLIENTS COUNT [SEED]        the same, COUNT pins in all
//	load put URL CLIENTS SECONDS [SEED]       the same figures for distinct files of 4 KiB, PUT /dav/NAME
//	load wait URL                             until GET URL/pins/<new> can be committed; prints the milliseconds
//	load ls URL                               times GET /allocations, counts rows
package main

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

func cid(seed, i uint64) string {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], seed)
	binary.BigEndian.PutUint64(b[8:], i)
	h := sha256.Sum256(b[:])
	raw := append([]byte{1, 0x55, 0x12, 0x20}, h[:]...)
	return "b" + strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(raw))
}

var cl = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1024, MaxConnsPerHost: 0}, Timeout: 60 * time.Second}

func pin(url, cid string) error {
	return send("POST", url+"/pins/"+cid, nil)
}

func put(url, name string) error {
	content := make([]byte, 4096)
	copy(content, name)
	return send("PUT", url+"/dav/"+name[:24], content)
}

func send(method, url string, body []byte) error {
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r, err := cl.Do(request)
	if err != nil {
		return err
	}
	b, _ := io.ReadAll(r.Body)
	r.Body.Close()
	if r.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s", r.Status, b)
	}
	return nil
}

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "see the comment at the top")
		os.Exit(2)
	}
	url := os.Args[2]
	switch os.Args[1] {
	case "pin", "pinn", "put":
		write := pin
		if os.Args[1] == "put" {
			write = put
		}
		n, _ := strconv.Atoi(os.Args[3])
		lim, _ := strconv.Atoi(os.Args[4])
		seed := uint64(time.Now().UnixNano())
		if len(os.Args) > 5 {
			seed, _ = strconv.ParseUint(os.Args[5], 10, 64)
		}
		stop := time.Now().Add(time.Duration(lim) * time.Second)
		var next atomic.Uint64
		var mu sync.Mutex
		var lats []time.Duration
		errs := map[string]int{}
		var wg sync.WaitGroup
		t0 := time.Now()
		for k := 0; k < n; k++ {
			wg.Add(1)
			go func() {
				defer wg.Done()
				var mine []time.Duration
				for {
					i := next.Add(1)
					if os.Args[1] == "pinn" && i > uint64(lim) || os.Args[1] != "pinn" && time.Now().After(stop) {
						break
					}
					t := time.Now()
					if err := write(url, cid(seed, i)); err != nil {
						mu.Lock()
						s := err.Error()
						if len(s) > 160 {
							s = s[len(s)-160:]
						}
						errs[s]++
						mu.Unlock()
						time.Sleep(5 * time.Millisecond)
						continue
					}
					mine = append(mine, time.Since(t))
				}
				mu.Lock()
				lats = append(lats, mine...)
				mu.Unlock()
			}()
		}
		wg.Wait()
		el := time.Since(t0)
		sort.Slice(lats, func(i, j int) bool { return lats[i] < lats[j] })
		p := func(q float64) time.Duration {
			if len(lats) == 0 {
				return 0
			}
			return lats[int(q*float64(len(lats)-1))].Round(10 * time.Microsecond)
		}
		fmt.Printf("clients %d ok %d in %.1fs rate %.0f/s p50 %v p99 %v max %v errors %v\n", n, len(lats), el.Seconds(), float64(len(lats))/el.Seconds(), p(.5), p(.99), p(1), errs)
	case "wait":
		t0 := time.Now()
		for i := uint64(0); ; i++ {
			c := &http.Client{Timeout: 5 * time.Second}
			r, err := c.Post(url+"/pins/"+cid(uint64(t0.UnixNano()), i), "", nil)
			if err == nil {
				b, _ := io.ReadAll(r.Body)
				r.Body.Close()
				if r.StatusCode/100 == 2 {
					fmt.Printf("%d ms after %d tries\n", time.Since(t0).Milliseconds(), i+1)
					return
				}
				_ = b
			}
			if time.Since(t0) > 60*time.Second {
				fmt.Println("no commit within 60 s")
				os.Exit(1)
			}
			time.Sleep(5 * time.Millisecond)
		}
	case "ls":
		t0 := time.Now()
		r, err := cl.Get(url + "/allocations")
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		sc := bufio.NewScanner(r.Body)
		sc.Buffer(nil, 1<<20)
		n := 0
		for sc.Scan() {
			if len(sc.Bytes()) > 2 {
				n++
			}
		}
		el := time.Since(t0)
		fmt.Printf("%d rows in %v = %.0f rows/s\n", n, el.Round(time.Millisecond), float64(n)/el.Seconds())
	}
}
