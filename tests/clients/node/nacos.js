'use strict';

// Puts the published Nacos client for Node under the command of a test, as driver.js does with that of SOFARegistry. An instance is written as its
// address, with its metadata behind a question mark.

const { format } = require('util');
const { NacosConfigClient, NacosNamingClient } = require('nacos');
const urllib = require('urllib');
const { now, obey, say } = require('./commands');

const GROUP = 'DEFAULT_GROUP';
const registrations = new Map();
let client = null;
let configs = null;

const log = level => (...parts) => console.error(new Date().toISOString(), level, format(...parts));
const logger = { debug() {}, info() {}, warn: log('WARN'), error: log('ERROR') };

function instance(text) {
  const [ address, query ] = text.split('?');
  const colon = address.lastIndexOf(':');
  return {
    ip: address.slice(0, colon),
    port: Number(address.slice(colon + 1)),
    metadata: Object.fromEntries(new URLSearchParams(query)),
  };
}

function list(event, name, hosts) {
  const zones = {};
  for (const { ip, port, clusterName, metadata } of hosts) {
    const query = Object.entries(metadata).sort().map(pair => pair.join('=')).join('&');
    (zones[clusterName] ||= []).push(`${ip}:${port}${query && '?' + query}`);
  }
  return { event, at: now(), name, zones };
}

function named(command) {
  return registrations.get(command.name);
}

async function replace(registration, instances) {
  for (const instance of instances) {
    await client.registerInstance(registration.service, instance);
  }
  const stays = former => instances.some(({ ip, port }) => ip === former.ip && port === former.port);
  for (const former of registration.instances.filter(former => !stays(former))) {
    await client.deregisterInstance(registration.service, former);
  }
  registration.instances = instances;
}

obey({
  async connect(command) {
    const { ACCESS_KEY: username, SECRET_KEY: password } = process.env;
    const serverList = command.servers || `${command.host}:${command.port}`;
    const timeouts = command.timeoutMs && { httpclient: urllib.create({ defaultArgs: { timeout: command.timeoutMs } }) };
    client = new NacosNamingClient({ logger, serverList, namespace: command.instance || 'public', username, password, ...timeouts });
    client.on('error', logger.error);
    await client.ready();
  },

  async publish(command) {
    const registration = { service: command.dataId, instances: [] };
    registrations.set(command.name, registration);
    await replace(registration, command.values.map(instance));
  },

  async republish(command) {
    await replace(named(command), command.values.map(instance));
  },

  subscribe(command) {
    const listener = hosts => say(list('data', command.name, hosts.filter(host => host.healthy || !command.healthyOnly)));
    registrations.set(command.name, { service: command.dataId, listener });
    client.subscribe({ serviceName: command.dataId }, listener);
  },

  async unregister(command) {
    const registration = named(command);
    if (registration.listener) {
      client.unSubscribe({ serviceName: registration.service }, registration.listener);
    } else {
      await replace(registration, []);
    }
  },

  async peek(command) {
    const hosts = await client.getAllInstances(named(command).service, GROUP, 'DEFAULT', false);
    say(list('peek', command.name, hosts));
  },

  async connect_config({ servers, user, password }) {
    configs = new NacosConfigClient({ serverAddr: servers, username: user, password, cacheDir: process.env.DRIVER_HOME });
    configs.on('error', logger.error);
    await configs.ready();
  },

  listen_config({ dataId }) {
    configs.subscribe({ dataId, group: GROUP }, value => say({ event: 'config', at: now(), name: dataId, value }));
  },

  async services(command) {
    const services = await client._serverProxy.getServiceList(1, 1000, GROUP);
    say({ event: 'services', at: now(), name: command.name, zones: { all: services.data } });
  },
});
