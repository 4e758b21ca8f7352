/**
 * The Kafka client that test/compose.sh runs inside the Compose network:
 *
 *   BROKER brokers                prints the brokers' addresses
 *   BROKER produce TOPIC VALUE…   sends one value to each partition, from partition 0 on
 *   BROKER consume TOPIC COUNT    prints that many values, as a member of a group
 */
process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1'
const { Kafka, logLevel } = require('kafkajs')

const [broker, action, ...args] = process.argv.slice(2)
const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING })

async function using(client, use) {
  await client.connect()
  await use(client)
  await client.disconnect()
}

const actions = {
  brokers: () =>
    using(kafka.admin(), async admin => {
      const { brokers } = await admin.describeCluster()
      console.log(brokers.map(({ host, port }) => `${host}:${port}`).join(' '))
    }),
  produce: (topic, ...values) =>
    using(kafka.producer(), producer =>
      producer.send({ topic, messages: values.map((value, partition) => ({ value, partition })) }),
    ),
  consume: (topic, count) =>
    using(kafka.consumer({ groupId: 'inside' }), async consumer => {
      await consumer.subscribe({ topic, fromBeginning: true })
      let left = Number(count)
      await new Promise((resolve, reject) => {
        const eachMessage = async ({ message }) => {
          console.log(String(message.value))
          if (--left === 0) resolve()
        }
        consumer.run({ eachMessage }).catch(reject)
      })
    }),
}

actions[action](...args)
