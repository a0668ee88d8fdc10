// Writes with the Node.js driver that the argument names. See drivers.py for the output.
const fs = require('fs');
const { setTimeout: sleep } = require('timers/promises');

const { env } = process;
const name = process.argv[2];

async function postgres() {
  const client = new (require('pg').Client)(env.URL);
  client.on('error', () => {});
  await client.connect();
  const sql = 'INSERT INTO writes VALUES ($1, $2) RETURNING (SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid())';
  return { write: async (number) => (await client.query(sql, [name, number])).rows[0].ssl, close: () => client.end() };
}

async function mysql(options) {
  const client = await require('mysql2/promise').createConnection(options);
  client.on('error', () => {});
  const [[status]] = await client.query("SHOW SESSION STATUS LIKE 'Ssl_version'");
  const write = async (number) => {
    await client.query('INSERT INTO writes VALUES (?, ?)', [name, number]);
    return status.Value.startsWith('TLS');
  };
  return { write, close: () => client.destroy() };
}

async function redis(url) {
  const client = new (require('ioredis'))(url);
  client.on('error', (error) => console.error(name, error.message));
  const write = async (number) => {
    await client.sadd(name, number);
    return client.stream.encrypted === true;
  };
  return { write, close: () => client.disconnect() };
}

const connect = {
  'node-postgres': postgres,
  mysql2: () => mysql(env.URL),
  'mysql2-tls': () => mysql({ uri: env.URL, ssl: { ca: fs.readFileSync(env.CA), verifyIdentity: true } }),
  ioredis: () => redis(env.URL),
  'ioredis-tls': () => redis(env.TLS_URL),
}[name];

async function main() {
  let client;
  for (let number = 1; ; number++) {
    try {
      client ??= await connect();
      const tls = await client.write(number);
      console.log(`${number} ${tls} ${Date.now()}`);
    } catch (error) {
      console.error(name, error.message);
      client?.close();
      client = undefined;
    }
    await sleep(200);
  }
}

main();
