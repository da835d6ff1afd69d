// Uses a transaction, a watch and an ephemeral node through node-zookeeper-client.
const assert = require("node:assert");
const { once } = require("node:events");
const { promisify } = require("node:util");
const zookeeper = require("node-zookeeper-client");

const call = (object, method, ...values) => promisify(object[method]).apply(object, values);

async function connect(address) {
  const client = zookeeper.createClient(address);
  client.connect();
  await once(client, "connected");
  return client;
}

async function main() {
  const [owner, watcher] = await Promise.all(process.argv.slice(2, 4).map(connect));
  await call(owner, "create", "/owned", Buffer.from("42"), zookeeper.CreateMode.EPHEMERAL);
  // After its own write, the watcher's server has the node.
  await call(watcher.transaction().check("/owned", 0).create("/node"), "commit");
  let notify;
  const notified = new Promise((resolve) => (notify = resolve));
  assert.equal(await call(watcher, "getData", "/owned", notify), "42");
  owner.close();
  assert.equal((await notified).name, "NODE_DELETED");
  watcher.close();
}

main();
