// The driver of version 1 of the Nacos client for Go, which uses HTTP and UDP. It has the commands that the drills need.
package main

import (
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/nacos-group/nacos-sdk-go/clients"
	"github.com/nacos-group/nacos-sdk-go/clients/config_client"
	"github.com/nacos-group/nacos-sdk-go/clients/naming_client"
	"github.com/nacos-group/nacos-sdk-go/common/constant"
	"github.com/nacos-group/nacos-sdk-go/model"
	"github.com/nacos-group/nacos-sdk-go/vo"
)

type driver struct {
	naming  naming_client.INamingClient
	configs config_client.IConfigClient
}

func main() {
	serve(new(driver).perform)
}

func (d *driver) perform(command *command) error {
	switch command.Do {
	case "connect":
		settings, err := settings(command, os.Getenv("ACCESS_KEY"), os.Getenv("SECRET_KEY"))
		if err == nil {
			d.naming, err = clients.NewNamingClient(settings)
		}
		return err
	case "connect_config":
		settings, err := settings(command, command.User, command.Password)
		if err == nil {
			d.configs, err = clients.NewConfigClient(settings)
		}
		return err
	case "publish":
		return d.publish(command)
	case "subscribe":
		return d.subscribe(command)
	case "listen_config":
		onChange := func(_, _, dataID, content string) {
			say(event{Event: "config", Name: dataID, Value: content})
		}
		return d.configs.ListenConfig(vo.ConfigParam{DataId: command.DataID, Group: constant.DEFAULT_GROUP, OnChange: onChange})
	}
	return fmt.Errorf("unknown command %s", command.Do)
}

func settings(command *command, user, password string) (vo.NacosClientParam, error) {
	var servers []constant.ServerConfig
	for _, server := range strings.Split(command.Servers, ",") {
		address, err := netip.ParseAddrPort(server)
		if err != nil {
			return vo.NacosClientParam{}, err
		}
		servers = append(servers, *constant.NewServerConfig(address.Addr().String(), uint64(address.Port())))
	}
	client := constant.NewClientConfig(
		constant.WithNotLoadCacheAtStart(true),
		constant.WithUpdateCacheWhenEmpty(true),
		constant.WithLogDir(os.Getenv("DRIVER_HOME")),
		constant.WithCacheDir(os.Getenv("DRIVER_HOME")),
		constant.WithUsername(user),
		constant.WithPassword(password),
	)
	if command.TimeoutMs > 0 {
		client.TimeoutMs = command.TimeoutMs
	}
	return vo.NacosClientParam{ClientConfig: client, ServerConfigs: servers}, nil
}

func (d *driver) publish(command *command) error {
	for _, value := range command.Values {
		address, err := netip.ParseAddrPort(value)
		if err != nil {
			return err
		}
		err = taken(d.naming.RegisterInstance(vo.RegisterInstanceParam{
			ServiceName: command.DataID, Ip: address.Addr().String(), Port: uint64(address.Port()),
			Weight: 1, Enable: true, Healthy: true, Ephemeral: true,
		}))
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) subscribe(command *command) error {
	// The only error is that the list is empty.
	onChange := func(instances []model.SubscribeService, _ error) {
		clusters := map[string][]string{}
		for _, it := range instances {
			if it.Healthy || !command.HealthyOnly {
				clusters[it.ClusterName] = append(clusters[it.ClusterName], fmt.Sprintf("%s:%d", it.Ip, it.Port))
			}
		}
		say(event{Event: "data", Name: command.Name, Zones: clusters})
	}
	return d.naming.Subscribe(&vo.SubscribeParam{ServiceName: command.DataID, SubscribeCallback: onChange})
}
