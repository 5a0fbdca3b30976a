package main

import (
	"sync"

	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

const lookupGoroutines = 8

// The first lookup of a service subscribes, and later ones read the client's cache.
func (d *driver) lookUp(services []string) {
	var running sync.WaitGroup
	permits := make(chan struct{}, lookupGoroutines)
	for _, service := range services {
		permits <- struct{}{}
		running.Add(1)
		go func(service string) {
			defer running.Done()
			say(d.lookupResult(service))
			<-permits
		}(service)
	}
	running.Wait()
}

func (d *driver) lookupResult(service string) event {
	instances, err := d.naming.SelectAllInstances(vo.SelectAllInstancesParam{ServiceName: service})
	if err != nil {
		return event{Event: "error", Message: service + ": " + err.Error()}
	}
	return event{Event: "data", Name: service, Zones: clusters(instances)}
}
