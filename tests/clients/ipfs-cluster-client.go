// packages: github.com/ipfs-cluster/ipfs-cluster
// doors: REST API, proxy
package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/ipfs-cluster/ipfs-cluster/api"
	"github.com/ipfs-cluster/ipfs-cluster/api/rest/client"
	ma "github.com/multiformats/go-multiaddr"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	multiaddr := func(door string) ma.Multiaddr {
		host, port, _ := strings.Cut(at(door), ":")
		return ma.StringCast("/ip4/" + host + "/tcp/" + port)
	}
	c, err := client.NewDefaultClient(&client.Config{APIAddr: multiaddr("API"), ProxyAddr: multiaddr("PROXY")})
	show("NewDefaultClient", nil, err)

	id, err := c.ID(ctx)
	show("ID", id.IPFS.Error, err)
	peers, err := all(func(out chan api.ID) error { return c.Peers(ctx, out) })
	show("Peers", len(peers), err)
	names, err := c.MetricNames(ctx)
	show("MetricNames", names, err)
	graph, err := c.GetConnectGraph(ctx)
	show("GetConnectGraph", len(graph.ClusterLinks), err)

	params := api.DefaultAddParams()
	params.Recursive, params.Name, params.Metadata = true, "holiday", map[string]string{"of": "me"}
	added, err := all(func(out chan api.AddedOutput) error { return c.Add(ctx, []string{"photos"}, params, out) })
	show("Add", len(added), err)
	if err != nil {
		end()
	}
	root := added[len(added)-1].Cid
	show("the folder", root, nil)
	pin, err := c.Allocation(ctx, root)
	show("Allocation", []any{pin.Name, pin.Metadata}, err)
	status, err := client.WaitFor(ctx, c, client.StatusFilterParams{Cid: root, Target: api.TrackerStatusPinned, CheckFreq: time.Second / 10})
	show("WaitFor", status.Name, err)
	part, err := c.PinPath(ctx, "/ipfs/"+root.String()+"/2024", api.PinOptions{Name: "2024", ExpireAt: time.Now().Add(time.Hour)})
	show("PinPath", part.Name, err)
	statuses, err := all(func(out chan api.GlobalPinInfo) error { return c.StatusCids(ctx, []api.Cid{root, part.Cid}, false, out) })
	show("StatusCids", len(statuses), err)
	pins, err := all(func(out chan api.Pin) error { return c.Allocations(ctx, api.DataType, out) })
	show("Allocations", len(pins) >= 2, err)
	_, err = c.Recover(ctx, root, false)
	show("Recover", nil, err)
	_, err = c.UnpinPath(ctx, "/ipfs/"+root.String()+"/2024")
	show("UnpinPath", nil, err)
	text, err := c.IPFS(ctx).Cat(root.String() + "/2024/empty")
	show("IPFS", text != nil, err)
	_, err = c.Unpin(ctx, root)
	show("Unpin", nil, err)
	freed, err := c.RepoGC(ctx, false)
	show("RepoGC", len(freed.PeerMap), err)

	os.Setenv("SSL_CERT_FILE", os.Getenv("CA"))
	for password, wanted := range map[string]int{os.Getenv("PASSWORD"): 0, os.Getenv("TOKEN"): 403, "wrong": 401} {
		c, _ := client.NewDefaultClient(&client.Config{APIAddr: multiaddr("API"), SSL: true, Username: "ann", Password: password})
		var refusal api.Error
		if _, err = c.RepoGC(ctx, false); wanted != 0 && err == nil {
			err = errors.New("it was not refused")
		} else if wanted != 0 && errors.As(err, &refusal) && refusal.Code == wanted {
			err = nil
		}
		show("RepoGC with a login", wanted, err)
	}
	end()
}

// all is what comes by a channel.
func all[T any](ask func(chan T) error) ([]T, error) {
	out, failure := make(chan T, 16), make(chan error, 1)
	go func() { failure <- ask(out) }()
	var found []T
	for one := range out {
		found = append(found, one)
	}
	return found, <-failure
}
