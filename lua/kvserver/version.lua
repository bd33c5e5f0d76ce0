return "0.7.0"
