import { testLiveness } from './liveness-tests.js';

testLiveness('rotating');
