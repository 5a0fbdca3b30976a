// Puts the published Nacos client for Go under the command of a test: one JSON command a line on standard input, one JSON event a line on standard
// output. Times are those of the monotonic clock that every process of one host shares.
package main

import (
	"fmt"
	"net/url"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/clients/naming_client"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/model"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

type driver struct {
	naming        naming_client.INamingClient
	services      map[string]string
	published     map[string][]vo.RegisterInstanceParam
	subscriptions map[string]*vo.SubscribeParam
	configs       configCommands
}

// An instance with this among its metadata outlives its client.
const persistent = "persistent"

func main() {
	driver := driver{
		services:      map[string]string{},
		published:     map[string][]vo.RegisterInstanceParam{},
		subscriptions: map[string]*vo.SubscribeParam{},
	}
	serve(driver.perform)
}

func (d *driver) perform(command *command) error {
	switch command.Do {
	case "connect":
		return d.connect(command)
	case "publish":
		d.services[command.Name] = command.DataID
		return d.publish(command)
	case "republish":
		return d.publish(command)
	case "subscribe":
		return d.subscribe(command)
	case "unregister":
		return d.unregister(command)
	case "peek":
		service := d.services[command.Name]
		instances, err := d.naming.SelectAllInstances(vo.SelectAllInstancesParam{ServiceName: service})
		say(event{Event: "peek", Name: command.Name, Zones: clusters(instances)})
		return err
	case "look_up":
		d.lookUp(command.Values)
		return nil
	case "services":
		services, err := d.naming.GetAllServicesInfo(vo.GetAllServiceInfoParam{PageNo: 1, PageSize: 1000})
		say(event{Event: "services", Name: command.Name, Zones: map[string][]string{"all": services.Doms}})
		return err
	}
	return d.configs.perform(command)
}

func (d *driver) connect(command *command) (err error) {
	client := constant.NewClientConfig(
		constant.WithNamespaceId(command.Instance),
		constant.WithUpdateCacheWhenEmpty(true),
		constant.WithLogDir(os.Getenv("DRIVER_HOME")),
		constant.WithCacheDir(os.Getenv("DRIVER_HOME")),
		constant.WithUsername(os.Getenv("ACCESS_KEY")),
		constant.WithPassword(os.Getenv("SECRET_KEY")),
	)
	client.AsyncUpdateService = command.Refresh
	if command.TimeoutMs > 0 {
		client.TimeoutMs = command.TimeoutMs
	}
	servers, err := serverConfigs(command)
	if err != nil {
		return err
	}
	d.naming, err = clients.NewNamingClient(vo.NacosClientParam{ClientConfig: client, ServerConfigs: servers})
	return err
}

func (d *driver) publish(command *command) error {
	service := d.services[command.Name]
	var instances []vo.RegisterInstanceParam
	for _, value := range command.Values {
		instance, err := instance(service, value)
		if err != nil {
			return err
		}
		instances = append(instances, instance)
	}
	d.published[command.Name] = instances
	if len(instances) == 1 {
		return taken(d.naming.RegisterInstance(instances[0]))
	}
	return taken(d.naming.BatchRegisterInstance(vo.BatchRegisterInstanceParam{ServiceName: service, Instances: instances}))
}

func (d *driver) subscribe(command *command) error {
	name := command.Name
	subscription := &vo.SubscribeParam{ServiceName: command.DataID, SubscribeCallback: func(instances []model.Instance, err error) {
		if command.HealthyOnly {
			instances = slices.DeleteFunc(slices.Clone(instances), func(it model.Instance) bool { return !it.Healthy })
		}
		if err == nil {
			say(event{Event: "data", Name: name, Zones: clusters(instances)})
		}
	}}
	d.services[name] = command.DataID
	d.subscriptions[name] = subscription
	return d.naming.Subscribe(subscription)
}

func (d *driver) unregister(command *command) error {
	if subscription, ok := d.subscriptions[command.Name]; ok {
		return d.naming.Unsubscribe(subscription)
	}
	// What a connection has registered of a service goes as a whole.
	first := d.published[command.Name][0]
	return taken(d.naming.DeregisterInstance(vo.DeregisterInstanceParam{
		ServiceName: first.ServiceName, Ip: first.Ip, Port: first.Port, Ephemeral: first.Ephemeral,
	}))
}

// An address, with its metadata behind a question mark.
func instance(service string, text string) (vo.RegisterInstanceParam, error) {
	address, query, _ := strings.Cut(text, "?")
	colon := strings.LastIndex(address, ":")
	port, err := strconv.ParseUint(address[colon+1:], 10, 16)
	if err != nil {
		return vo.RegisterInstanceParam{}, err
	}
	values, err := url.ParseQuery(query)
	metadata := map[string]string{}
	for key := range values {
		metadata[key] = values.Get(key)
	}
	return vo.RegisterInstanceParam{
		ServiceName: service, Ip: address[:colon], Port: port, Metadata: metadata,
		Weight: 1, Enable: true, Healthy: true, Ephemeral: metadata[persistent] == "",
	}, err
}

func clusters(instances []model.Instance) map[string][]string {
	told := map[string][]string{}
	for _, it := range instances {
		var pairs []string
		for key, value := range it.Metadata {
			pairs = append(pairs, key+"="+value)
		}
		sort.Strings(pairs)
		text := fmt.Sprintf("%s:%d", it.Ip, it.Port)
		if len(pairs) > 0 {
			text += "?" + strings.Join(pairs, "&")
		}
		told[it.ClusterName] = append(told[it.ClusterName], text)
	}
	return told
}
