package client_test

import (
	"context"
	"fmt"
	"log"

	"github.com/meshkv/meshkv/client"
)

// Register a service for as long as this process lives, and follow the healthy instances
// of another one.
func ExampleClient_Hold() {
	serve := func(ctx context.Context, c *client.Client) error {
		hold, err := c.Hold(ctx, client.HoldEntry{Service: &client.Service{Name: "web", Port: 8080}})
		if err != nil {
			return err
		}
		defer hold.Close()

		q := client.ServiceQuery{Service: "db", Status: []client.CheckStatus{client.CheckPassing}}
		for {
			result, err := c.Services().Instances(ctx, &q) // blocks while the index is q.Index
			if err != nil {
				return err
			}
			for _, db := range result.Instances {
				fmt.Println(db.Host(), db.Service.Port)
			}
			q.Index = result.Index
		}
	}
	ctx := context.Background()
	c, err := client.Dial(ctx, "127.0.0.1:7951", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	log.Print(serve(ctx, c))
}
