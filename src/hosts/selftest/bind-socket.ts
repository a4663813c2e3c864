/** A program that binds the test client's socket in its own network namespace, and passes it to its parent. */
import { createSocket } from 'node:dgram';

import { testClient } from './test-vm.js';

const socket = createSocket('udp4');
socket.bind(testClient.port, () => process.send?.('socket', socket, () => socket.close()));
