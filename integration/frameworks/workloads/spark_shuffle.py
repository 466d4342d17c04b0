"""A Spark job with two shuffles. Between them it waits until the file named by its argument exists."""

import os
import sys
import time

from pyspark import SparkContext


def by_remainder(number):
    time.sleep(0.01)  # Spreads the partitions over both executors.
    return number % 50, number


def add(left, right):
    return left + right


context = SparkContext(appName="shuffle")
sums = context.parallelize(range(400), 8).map(by_remainder).reduceByKey(add, 4)
assert dict(sums.collect()) == {key: sum(range(key, 400, 50)) for key in range(50)}
print("first pass done", flush=True)

while not os.path.exists(sys.argv[1]):
    time.sleep(0.2)

# This reads the shuffle files again, so those of a lost executor must be recomputed.
assert sums.map(lambda pair: (pair[0] % 2, pair[1])).reduceByKey(add).values().sum() == sum(range(400))
print("second pass done", flush=True)
context.stop()
